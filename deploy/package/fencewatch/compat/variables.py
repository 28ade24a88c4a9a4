"""The first release's environment variables. They lack the FENCEWATCH_ prefix, so they may belong to a host project."""

import os
import sys
from collections.abc import Collection, Mapping
from functools import cache
from importlib.machinery import PathFinder
from pathlib import Path

from fencewatch.compat import CHECKOUT, warn

RENAMED = {
    "DATABASE_URL": "FENCEWATCH_WEB_DATABASE_URL",
    "ACCOUNTS_DATABASE_URL": "FENCEWATCH_ACCOUNTS_DATABASE_URL",
    "WORKER_DATABASE_URL": "FENCEWATCH_WORKER_DATABASE_URL",
    "RECONCILER_DATABASE_URL": "FENCEWATCH_RECONCILER_DATABASE_URL",
    "KEEPER_DATABASE_URL": "FENCEWATCH_KEEPER_DATABASE_URL",
    "INTAKE_DATABASE_URL": "FENCEWATCH_INTAKE_DATABASE_URL",
    "OWNER_DATABASE_URL": "FENCEWATCH_OWNER_DATABASE_URL",
    "CELERY_BROKER_URL": "FENCEWATCH_BROKER_URL",
}
"""The new name of each variable, by its old name."""
IGNORED = {"FENCEWATCH_WAKE_SOFT_LIMIT_SECONDS": "the `lease` of the job type, which ends a handler without progress"}
"""The replacement for each variable that has no effect now."""
SETTINGS = ("dashboard.settings", "dashboard.intake_settings")

used: set[str] = set()
"""The old names that this process was started with, without their new ones."""


def adopt(started_with: Collection[str] = os.environ) -> None:
    """Copy Fencewatch's environment variables from their first-release names to their current names, where unset.

    `started_with` holds the names that were in the environment before fencewatch.env was loaded.
    """
    rename_settings()
    for old in filter(_is_ours, RENAMED):
        new = RENAMED[old]
        if new not in started_with or not _value(new):
            warn(old, new)
            used.add(old)
            os.environ[new] = _value(new) or _value(old)
    for old in filter(_value, IGNORED):
        warn(old, IGNORED[old])


def drop(new: str) -> None:
    """Remove the environment variable `new`, and also its equivalent under the first release's name."""
    for old in [old for old in RENAMED if RENAMED[old] == new and _is_ours(old)]:
        del os.environ[old]
    os.environ.pop(new, None)


def without_old(variables: Mapping[str, str]) -> dict[str, str]:
    """Return environment `variables` without their first-release names, so that no secret leaks to a child process."""
    return {name: value for name, value in variables.items() if name not in RENAMED}


def rename_settings() -> None:
    """Add `fencewatch.` to a first-release DJANGO_SETTINGS_MODULE. Leave a host project's own `dashboard.*` alone."""
    name = _value("DJANGO_SETTINGS_MODULE")
    if name not in SETTINGS or CHECKOUT is None or _is_host_folder():
        return
    found = PathFinder.find_spec("dashboard", [str(Path.cwd()), *sys.path])
    if found is None or CHECKOUT / "dashboard" in map(Path, found.submodule_search_locations or ()):
        warn(f"DJANGO_SETTINGS_MODULE={name}", f"fencewatch.{name}")
        os.environ["DJANGO_SETTINGS_MODULE"] = f"fencewatch.{name}"


def _is_ours(old: str) -> bool:
    """Return whether `old`, an environment variable of the first release, is set and meant for Fencewatch."""
    if not _value(old) or not _is_own_process():
        return False
    # These two are often set for some other program.
    if old == "DATABASE_URL":  # format 1 did not start with this one alone
        return bool(_value("ACCOUNTS_DATABASE_URL")) or "://fencewatch_web" in _value(old)
    if old == "CELERY_BROKER_URL":
        has_others = any(_is_ours(name) for name in RENAMED if name != old)
        return has_others or _has_old_import() or CHECKOUT in (Path.cwd(), *Path.cwd().parents)
    return True


@cache  # the command line overwrites a host's DJANGO_SETTINGS_MODULE after the first call
def _is_own_process() -> bool:
    """Return whether this process runs from a checkout, with no host project involved."""
    if CHECKOUT is None or _value("FENCEWATCH_PROJECT") or _is_host_folder():
        return False
    return (_value("DJANGO_SETTINGS_MODULE") or "fencewatch.").startswith("fencewatch.") or _has_old_import()


def _is_host_folder() -> bool:
    """Return whether the nearest manage.py, in this directory or above, belongs to another project."""
    folders = (Path.cwd(), *Path.cwd().parents)
    return next((folder for folder in folders if os.path.isfile(folder / "manage.py")), CHECKOUT) != CHECKOUT


def _has_old_import() -> bool:
    origin = getattr(sys.modules.get("dashboard"), "__file__", None)
    return origin is not None and Path(origin).resolve().parents[1] == CHECKOUT


def _value(name: str) -> str:
    return os.environ.get(name, "").strip()
