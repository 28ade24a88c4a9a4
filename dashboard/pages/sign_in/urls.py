from django.urls import path

from fencewatch.dashboard.pages.sign_in import confirm, views
from fencewatch.dashboard.routing.actions import post_only

urlpatterns = [
    path("sign-in/", views.SignIn.as_view(), name="sign-in"),
    path("sign-in/confirm/", confirm.confirm, name="confirm-sign-in"),
    path("sign-out/", post_only(views.SignOut.as_view()), name="sign-out"),
]
