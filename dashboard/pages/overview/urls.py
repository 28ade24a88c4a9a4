from django.urls import path

from fencewatch.dashboard.pages.overview import alarms, cause, unlisted, views
from fencewatch.dashboard.routing.access import Access, allow

urlpatterns = allow(
    Access.STAFF,
    path("", views.overview_page, name="overview"),
    path("alarms/", alarms.alarms_page, name="alarms"),
    path("unlisted/", unlisted.unlisted_page, name="unlisted"),
    path("causes/", cause.cause_page, name="cause"),
    path("causes/take/", cause.take_cause, name="take"),
    path("causes/assign/", cause.assign_cause, name="assign"),
    path("causes/leave/", cause.leave_cause, name="leave"),
)
