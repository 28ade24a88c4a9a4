from django.urls import path

from fencewatch.dashboard.pages.trends import views

urlpatterns = [path("trends/", views.trends_page, name="trends")]
