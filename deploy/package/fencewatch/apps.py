"""The Django app `fencewatch`, for a host project's INSTALLED_APPS. It has no models of its own."""

from django.apps import AppConfig
from django.db.models.signals import post_migrate


class FencewatchConfig(AppConfig):
    """Makes `manage.py check` validate the jobs, `migrate` upgrade Fencewatch's tables, and tests able to enqueue."""

    name = "fencewatch"
    verbose_name = "Fencewatch"

    def ready(self) -> None:
        from fencewatch.workitems.db import stand_in
        from fencewatch.workitems.onboarding.project import checks  # noqa: F401
        from fencewatch.workitems.onboarding.project.upgrade import after_migrate

        stand_in.allow()
        post_migrate.connect(after_migrate, sender=self)
