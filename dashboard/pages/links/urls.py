from django.urls import path

from fencewatch.dashboard.pages.links import views

urlpatterns = [path("link/", views.link, name="link")]
