from django.urls import path

from fencewatch.dashboard.pages.overview import views

urlpatterns = [
    path("", views.overview_page, name="overview"),
    path("causes/take/", views.take_cause, name="take"),
    path("causes/leave/", views.leave_cause, name="leave"),
]
