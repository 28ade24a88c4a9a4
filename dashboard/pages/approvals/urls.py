from django.urls import path

from fencewatch.dashboard.pages.approvals import views

urlpatterns = [
    path("requests/", views.requests, name="requests"),
    path("requests/<decision:decision>/", views.decide, name="decide"),
]
