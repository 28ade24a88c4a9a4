"""The app `fencewatch` for INSTALLED_APPS of a project that has jobs. It has no tables there."""

from django.apps import AppConfig
from django.db.models.signals import post_migrate


class FencewatchConfig(AppConfig):
    """Lets `manage.py check` look at the jobs, and `manage.py migrate` bring our own tables up to date."""

    name = "fencewatch"
    verbose_name = "Fencewatch"

    def ready(self) -> None:
        from fencewatch.workitems.onboarding.project import checks  # noqa: F401
        from fencewatch.workitems.onboarding.project.upgrade import after_migrate

        post_migrate.connect(after_migrate, sender=self)
