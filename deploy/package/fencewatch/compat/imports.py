"""The imports `workitems.…` and `dashboard.…` of a checkout. They give the modules of `fencewatch`, not copies.

The two folders call `alias` when they are imported by their old names. Until then nothing here is loaded.
"""

import os
import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec
from types import ModuleType

from fencewatch.compat import names, warn
from fencewatch.compat.clashes import CLASHES


def _moved(old: str, new: str, same: str = "", **renamed: str) -> dict[str, str]:
    pairs = {name: name for name in same.split()} | renamed
    return {f"{old}.{name}": f"{new}.{now}" for name, now in pairs.items()}


MOVED = {
    "workitems.jobs.agreement": "workitems.jobs.job_type_table",
    "workitems.protocol.refused": "workitems.protocol.refusals",
    "workitems.said": "workitems.audit_context",
    "workitems.messages.places": "workitems.messages.configuration",
    **_moved("workitems.messages", "workitems.messages.http", "producers signatures"),
    **_moved("workitems.oversight", "workitems.audit", "checkpoints entries exports proofs publication tasks"),
    **_moved("workitems.oversight", "workitems.audit", audit="seals", keys="signing_keys", notes="signed_notes"),
    **_moved("workitems.oversight", "workitems.notices", "channels", notices="notifier"),
    **_moved("workitems.oversight", "workitems.queries", "cursors figures find inbox item lists rows scope"),
    **_moved("workitems.oversight", "workitems.queries", looks="payload_checks", outcomes="late_outcomes"),
    **_moved("workitems.oversight", "workitems.queries", requests="second_person", runs="reconcile_runs"),
    **_moved("dashboard", "dashboard.pages", "action_forms actions audit audit_forms inbox item_page job_types"),
    **_moved("dashboard", "dashboard.pages", "middleware views", approvals="second_person", archive="audit_export"),
    **_moved("dashboard", "dashboard.pages", forms="work_filters", tables="work_table"),
    **_moved("dashboard", "dashboard.people", "access tokens"),
    **_moved("dashboard", "dashboard.processes", "logs", consumer="celery_consumer"),
    **_moved("dashboard", "workitems", "environment", absent="no_database", checks="guards.safe_roles"),
    **_moved("dashboard", "workitems.messages.http", "request_body", intake="views", intake_urls="urls"),
    "dashboard.printed": "dashboard.management.item_output",
    "dashboard.demo": "demo",
    "dashboard.servers": "demo.servers",
}
"""The modules whose path changed by more than the prefix: the new path below `fencewatch`, by the old one."""
_SPLIT_PACKAGE = "workitems.oversight"


def alias(package: str) -> None:
    """Make `workitems` or `dashboard`, and everything below it, mean the package of that name in `fencewatch`."""
    warn(f"import {package}", f"fencewatch.{package}", in_code=True)
    if package == "dashboard":
        # A Celery process of format 1 ran one handler at a time, so its handlers need not be thread-safe.
        os.environ.setdefault("FENCEWATCH_WORKER_CONCURRENCY", "1")
    if _FINDER not in sys.meta_path:
        sys.meta_path.insert(0, _FINDER)
        for name in [name for name in _EXTENDED if name in sys.modules]:
            _extend(sys.modules[name])
    _register(package, f"fencewatch.{package}")


def _register(old: str, new: str) -> None:
    sys.modules[old] = import_module(new)
    # Python stores each submodule that it imports in its package. That would replace the function `protocol.enqueue`.
    for name in [name for name in tuple(sys.modules) if name.startswith(f"{new}.")]:
        sys.modules.setdefault(old + name.removeprefix(new), sys.modules[name])


def _extend(module: ModuleType) -> None:
    key = module.__name__.removeprefix("fencewatch.")
    if key in names.NAMES:
        names.restore(module.__name__)
    if key in CLASHES:
        CLASHES[key](module)


class _Finder(MetaPathFinder):
    """Finds old module names. It also sees new ones, because `from workitems import states` asks for the new name."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name in _EXTENDED:
            spec = PathFinder.find_spec(name, path)
            if spec is not None:
                spec.loader = _ExtendingLoader(name, str(spec.origin))
            return spec
        old = name.removeprefix("fencewatch.")
        top, (parent, _, child) = old.partition(".")[0], name.rpartition(".")
        if not parent or getattr(sys.modules.get(top), "__name__", "") != f"fencewatch.{top}":
            return None  # such as the package `dashboard` of a host project
        if old == _SPLIT_PACKAGE:
            return ModuleSpec(name, None, is_package=True)
        if old in MOVED:
            warn(f"import {old}", f"fencewatch.{MOVED[old]}", in_code=True)
            return ModuleSpec(name, _AliasLoader(f"fencewatch.{MOVED[old]}"))
        new = f"{sys.modules[parent].__name__}.{child}"
        return ModuleSpec(name, _AliasLoader(new)) if new != name and find_spec(new) else None


class _AliasLoader(Loader):
    def __init__(self, new: str) -> None:
        self._new = new

    def exec_module(self, module: ModuleType) -> None:
        _register(module.__name__, self._new)  # an import returns what it finds in sys.modules afterwards


class _ExtendingLoader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        _extend(module)


_EXTENDED = {f"fencewatch.{name}" for name in (*names.NAMES, *CLASHES)}
_FINDER = _Finder()
