"""The parts of `backup` and `restored` that serve `fencewatch attach`. They need its extra, so they are loaded by name."""

import os
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from django.utils.module_loading import import_string

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import environment_file
from fencewatch.workitems.management import extras, install_source

_SIGNS = ("fencewatch-data", "fencewatch.restoring")  # of an embedded database, and of an unfinished restore


def function(name: str) -> Any:
    """Return a function of fencewatch.dashboard.embedded. Raises FencewatchError if the extra is missing."""
    if not extras.has("attach"):
        raise FencewatchError(f"this needs the extra `attach`. {extras.instructions(install_source.find(), 'attach')}")
    return import_string(f"fencewatch.dashboard.embedded.{name}")


def require_own_database(*, say: Callable[[str], None]) -> None:
    """Raise FencewatchError if this folder has an attached installation, and exported URLs lead to another one."""
    known = environment_file.read()
    if extras.has("attach") and "FENCEWATCH_ATTACHED_DATABASE_URL" in known:
        function("own_urls.require_same_installation")(known, os.environ, say=say)


def database() -> AbstractContextManager[None]:
    """Return a block during which this folder's embedded database runs, if it has one."""
    if extras.has("attach") and any((environment_file.path().parent / name).exists() for name in _SIGNS):
        block: AbstractContextManager[None] = function("lasting_database.connected")()
        return block
    return nullcontext()
