from django.urls import path

from fencewatch.dashboard.pages.status import health, metrics, runbooks, views

urlpatterns = [
    path("health/", health.health, name="health"),
    path("alive/", health.alive, name="alive"),
    path("metrics", metrics.metrics, name="metrics"),
    path("workers/", views.workers_page, name="workers"),
    path("shadow/", views.shadow, name="shadow"),
    path("runbooks/", runbooks.index, name="runbooks"),
    path("runbooks/<slug:name>/", runbooks.runbook, name="runbook"),
]
