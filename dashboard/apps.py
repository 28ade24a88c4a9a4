from django.apps import AppConfig


class DashboardConfig(AppConfig):
    """The pages. Owns no table: what it shows belongs to `fencewatch.workitems`."""

    name = "fencewatch.dashboard"
    default = True

    def ready(self) -> None:
        # Binds the shared tasks to this project's broker in every process, so that producers can send wake-ups.
        from fencewatch.dashboard import celery  # noqa: F401
        from fencewatch.dashboard.processes import checks  # noqa: F401
        from fencewatch.workitems.db.guards import safe_roles

        safe_roles.listen()
