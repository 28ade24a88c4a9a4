"""Finds and loads the host project: the Django project in the current directory, whose settings and models jobs use."""

import os
import re
import sys
from pathlib import Path

import django
from django.apps import apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.utils.module_loading import module_has_submodule

from fencewatch.workitems.conf import databases, options, role_names
from fencewatch.workitems.features.project import environment_file, logs
from fencewatch.workitems.features.task_backend import options as task_options

PROJECT = "FENCEWATCH_PROJECT"
URLS = tuple(role_names.VARIABLES.values())  # they say where the installation is; the owner's comes first
SHARDS = "FENCEWATCH_OTHER_DATABASES"
NO_JOBS = (
    "There are no jobs. Write them in the module jobs.py of an app, or name modules in FENCEWATCH_JOB_MODULES. An"
    " adopted table that only your own workers use needs none."
)
_OURS = "fencewatch."
_IN_MANAGE_PY = re.compile(r"""DJANGO_SETTINGS_MODULE["']\s*,\s*["']([\w.]+)["']""")


def settings_module() -> str | None:
    """Return the name of the host project's settings module, or None if there is no host project.

    An exported variable comes first, then fencewatch.env, then the default of manage.py. Raises ImproperlyConfigured.
    """
    return exported() or environment_file.read().get(PROJECT) or default_of_manage_py()


def exported() -> str | None:
    """Return the settings module that the environment names. Raise ImproperlyConfigured if it names two."""
    named = {
        variable: module
        for variable in (PROJECT, "DJANGO_SETTINGS_MODULE")
        if (module := os.environ.get(variable, "").strip()) and not module.startswith(_OURS)
    }
    if len(set(named.values())) > 1:
        both = ", but ".join(f"{variable} is {module}" for variable, module in named.items())
        raise ImproperlyConfigured(f"{both}. Both name the project's settings: unset one, or make them equal.")
    return next(iter(named.values()), None)


def default_of_manage_py() -> str | None:
    """Return the settings module that manage.py in the current directory uses if none is exported."""
    manage = Path("manage.py")
    found = _IN_MANAGE_PY.search(manage.read_text(encoding="utf-8", errors="replace")) if manage.is_file() else None
    return found[1] if found else None


def has_module(module: str) -> bool:
    """Return whether a module is in the current directory or on Python's path, without importing it."""
    folders = [str(Path.cwd()), *sys.path]
    path = module.replace(".", "/")
    return any(Path(folder, f"{path}.py").is_file() or Path(folder, path).is_dir() for folder in folders)


def keep_exported() -> None:
    """Copy an exported settings module to FENCEWATCH_PROJECT, and warn if fencewatch.env has another.

    Call this before fencewatch.env is loaded and before DJANGO_SETTINGS_MODULE is replaced by Fencewatch's own, so that
    neither changes the project of this process or of its children. Raises ImproperlyConfigured.
    """
    if not (module := exported()):
        return
    if (stored := environment_file.read().get(PROJECT) or module) != module:
        sys.stderr.write(
            f"Warning: the exported settings {module} are used, and not {PROJECT}={stored} of"
            f" {environment_file.path()}.\n"
        )
    os.environ[PROJECT] = module


def join(module: str) -> None:
    """Set up Django with the host project's settings plus Fencewatch's databases. Raises ImproperlyConfigured."""
    sys.path.insert(0, str(Path.cwd()))
    os.environ["DJANGO_SETTINGS_MODULE"] = os.environ[PROJECT] = module  # child processes load the same
    try:
        own = settings.DATABASES
    except ModuleNotFoundError as error:
        raise ImproperlyConfigured(
            f"the settings {module} cannot be imported: {error}. Run this in the folder of the project's manage.py,"
            f" and in its Python environment. If the name is wrong, correct {PROJECT} or DJANGO_SETTINGS_MODULE."
        ) from None
    if options.DATABASE not in own:
        raise ImproperlyConfigured(f"FENCEWATCH_DATABASE names {options.DATABASE}, which is not in DATABASES.")
    ours = {**databases.of_workers(), "owner": databases.of_owner()}
    for alias in ours:
        if alias in own:
            raise ImproperlyConfigured(
                f"DATABASES of {module} has an alias {alias}, which Fencewatch needs. Rename it."
            )
    added = databases.with_others(ours)
    for alias, database in added.items():
        # The project's models need its own database backend and time zone.
        shared = {part: own[options.DATABASE].get(part) for part in ("ENGINE", "TIME_ZONE")}
        own[alias] = {**database, **shared}
    django.setup()
    if added:
        require_postgres()
    logs.set_up()


def require_postgres() -> None:
    """Raise ImproperlyConfigured unless the project's database for jobs is PostgreSQL."""
    connection = connections[options.DATABASE]
    if connection.vendor != "postgresql":
        raise ImproperlyConfigured(
            f"the project's database {options.DATABASE} is {connection.display_name}, and Fencewatch needs PostgreSQL."
            " If another alias of DATABASES is PostgreSQL, name it in FENCEWATCH_DATABASE."
        )


def job_modules() -> list[str]:
    """Return the modules that define job types: `jobs.py` of each installed Django app, and those in JOB_MODULES.

    If the setting TASKS names Fencewatch, also find the project's tasks and register their job types.
    """
    if options.is_own_project():
        return list(options.JOB_MODULES)
    if task_options.aliases():
        from fencewatch.workitems.features.task_backend import discovery  # set-up loads this module, and needs no jobs

        discovery.load()
    found = [
        f"{app.name}.jobs"
        for app in apps.get_app_configs()
        if not app.name.startswith(_OURS) and module_has_submodule(app.module, "jobs")
    ]
    return [*found, *(module for module in options.JOB_MODULES if module not in found)]
