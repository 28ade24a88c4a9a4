from django.apps import AppConfig
from django.conf import settings


class DashboardConfig(AppConfig):
    """The dashboard's Django app. It has no tables: all models belong to `fencewatch.workitems`."""

    name = "fencewatch.dashboard"
    default = True

    def ready(self) -> None:
        # Importing `celery` binds the shared tasks to this project's broker, so that every process can send wake-ups.
        if settings.CELERY_BROKER_URL:
            from fencewatch.dashboard import celery  # noqa: F401
        from fencewatch.dashboard.processes import checks, oidc_checks  # noqa: F401
        from fencewatch.workitems.db.guards import safe_roles

        safe_roles.listen()
