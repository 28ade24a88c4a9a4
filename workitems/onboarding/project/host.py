"""Finds and loads the host project: the Django project in the current directory, whose settings and models jobs use."""

import os
import re
import sys
from pathlib import Path

import django
from django.apps import apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import module_has_submodule

from fencewatch.workitems.conf import databases, options
from fencewatch.workitems.onboarding.project import logs
from fencewatch.workitems.task_backend import options as task_options

NO_JOBS = (
    "There are no jobs. Write them in the module jobs.py of an app, or name modules in FENCEWATCH_JOB_MODULES. An"
    " adopted table that only your own workers use needs none."
)
_OURS = "fencewatch."
_IN_MANAGE_PY = re.compile(r"""DJANGO_SETTINGS_MODULE["']\s*,\s*["']([\w.]+)["']""")


def settings_module() -> str | None:
    """Return the name of the host project's settings module, or None if there is no host project."""
    for variable in ("FENCEWATCH_PROJECT", "DJANGO_SETTINGS_MODULE"):
        named = os.environ.get(variable, "")
        if named and not named.startswith(_OURS):
            return named
    manage = Path("manage.py")
    found = _IN_MANAGE_PY.search(manage.read_text(encoding="utf-8", errors="replace")) if manage.is_file() else None
    return found[1] if found else None


def join(module: str) -> None:
    """Set up Django with the host project's settings plus Fencewatch's databases. Raises ImproperlyConfigured."""
    sys.path.insert(0, str(Path.cwd()))
    os.environ["DJANGO_SETTINGS_MODULE"] = module
    try:
        own = settings.DATABASES
    except ModuleNotFoundError as error:
        raise ImproperlyConfigured(
            f"the settings {module} cannot be imported: {error}. Run this in the folder of the project's manage.py,"
            " and in its Python environment."
        ) from None
    if options.DATABASE not in own:
        raise ImproperlyConfigured(f"FENCEWATCH_DATABASE names {options.DATABASE}, which is not in DATABASES.")
    ours = {**databases.of_workers(), "owner": databases.of_owner()}
    for alias in ours:
        if alias in own:
            raise ImproperlyConfigured(
                f"DATABASES of {module} has an alias {alias}, which Fencewatch needs. Rename it."
            )
    for alias, database in databases.with_others(ours).items():
        # The project's models need its own database backend and time zone.
        shared = {part: own[options.DATABASE].get(part) for part in ("ENGINE", "TIME_ZONE")}
        own[alias] = {**database, **shared}
    django.setup()
    logs.set_up()


def job_modules() -> list[str]:
    """Return the modules that define job types: `jobs.py` of each installed Django app, and those in JOB_MODULES.

    If the setting TASKS names Fencewatch, also find the project's tasks and register their job types.
    """
    if options.is_own_project():
        return list(options.JOB_MODULES)
    if task_options.aliases():
        from fencewatch.workitems.task_backend import discovery  # set-up loads this module, and needs no jobs

        discovery.load()
    found = [
        f"{app.name}.jobs"
        for app in apps.get_app_configs()
        if not app.name.startswith(_OURS) and module_has_submodule(app.module, "jobs")
    ]
    return [*found, *(module for module in options.JOB_MODULES if module not in found)]
