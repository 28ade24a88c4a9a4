from django.urls import path

from fencewatch.dashboard import urls
from fencewatch.dashboard.routing.access import Access, allow
from fencewatch.dashboard.watch import views

urlpatterns = [
    *allow(
        Access.STAFF,
        path("", views.overview_page, name="overview"),
        path("act/", views.how_to_act, name="how-to-act"),
        path("inbox/items/", views.group, name="group"),
    ),
    *allow(Access.ANYBODY, path("health/", views.health, name="health")),
    *(
        route
        for route in urls.urlpatterns
        if not str(route.name).startswith(
            (
                "api-",
                "oidc-",
                "account-",
                "link",
                "people",
                "person",
                "second-factor",
                "sign-in-code",
                "confirm-sign-in",
            )
        )
    ),
]

handler403 = urls.handler403
handler404 = urls.handler404
handler500 = urls.handler500
