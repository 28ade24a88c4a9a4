from django.apps import AppConfig
from django.core.exceptions import ImproperlyConfigured
from django.db.models.signals import post_migrate

from fencewatch.workitems.conf import options


class WorkitemsConfig(AppConfig):
    name = "fencewatch.workitems"
    verbose_name = "Work items"

    def ready(self) -> None:
        """Make `migrate` install Fencewatch's SQL. Raise ImproperlyConfigured if another project lists this app."""
        if not options.is_own_project():
            raise ImproperlyConfigured(
                "write `fencewatch` in INSTALLED_APPS instead of `fencewatch.workitems`: its tables are not the project's,"
                " and `fencewatch setup` makes them."
            )
        from fencewatch.workitems.db.guards.install import after_migrate
        from fencewatch.workitems.features.project import unknown_settings

        unknown_settings.warn()
        post_migrate.connect(after_migrate, sender=self)
