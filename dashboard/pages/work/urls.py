from django.urls import path

from fencewatch.dashboard.pages.work import actions, id_export, reveal_many, search, views
from fencewatch.dashboard.routing.access import Access, allow

urlpatterns = allow(
    Access.STAFF,
    path("work/find/", search.search_page, name="find"),
    path("work/ids/", id_export.export_ids, name="export-ids"),
    path("work/reveal/", reveal_many.reveal_many, name="reveal-many"),
    path("work/<digest:digest>/", views.item, name="item"),
    path("work/<digest:digest>/<verb:verb>/", actions.act, name="act"),
    path("work/<digest:digest>/close-double/", actions.close_double, name="close-double"),
    path("work/<digest:digest>/request/<verb:verb>/", actions.send_request, name="request"),
)
