from django.urls import path

from fencewatch.workitems.features.messages.http import views

urlpatterns = [path("intake/", views.take), path("intake/database/", views.where)]
handler400 = views.not_understood
handler404 = views.not_here
handler500 = views.failed
