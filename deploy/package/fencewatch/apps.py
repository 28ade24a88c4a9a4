"""The Django app `fencewatch`, for a host project's INSTALLED_APPS. It has no models of its own."""

from django.apps import AppConfig
from django.db.backends.signals import connection_created
from django.db.models.signals import post_migrate, pre_migrate


class FencewatchConfig(AppConfig):
    """Makes `manage.py check` validate the jobs, `migrate` upgrade Fencewatch's tables, and tests able to enqueue."""

    name = "fencewatch"
    verbose_name = "Fencewatch"

    def ready(self) -> None:
        from fencewatch.workitems.db import stand_in
        from fencewatch.workitems.features.project import between_tests, checks, unknown_settings, upgrade

        unknown_settings.warn()
        checks.register_all()
        stand_in.allow(install=between_tests.install_once)
        pre_migrate.connect(upgrade.before_migrate, sender=self)
        pre_migrate.connect(between_tests.before_migrate, sender=self)
        post_migrate.connect(upgrade.after_migrate, sender=self)
        post_migrate.connect(between_tests.after_migrate, sender=self)
        connection_created.connect(between_tests.after_connect)
