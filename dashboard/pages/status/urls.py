from django.urls import path

from fencewatch.dashboard.pages.status import health, metrics, runbooks, shadow, workers

urlpatterns = [
    path("health/", health.health, name="health"),
    path("alive/", health.alive, name="alive"),
    path("metrics", metrics.metrics, name="metrics"),
    path("workers/", workers.workers_page, name="workers"),
    path("shadow/", shadow.shadow, name="shadow"),
    path("runbooks/", runbooks.index, name="runbooks"),
    path("runbooks/<slug:name>/", runbooks.runbook, name="runbook"),
]
