from django.urls import path

from fencewatch.dashboard.pages.people import views

urlpatterns = [
    path("people/", views.people, name="people"),
    path("people/add/", views.add, name="people-add"),
    path("people/<int:user_id>/", views.person, name="person"),
    path("people/<int:user_id>/change/", views.change, name="person-change"),
]
