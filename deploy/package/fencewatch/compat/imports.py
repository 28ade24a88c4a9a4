"""Import hook that resolves a checkout's old `workitems.…` and `dashboard.…` imports to the same `fencewatch` modules.

This module is loaded only when one of those two packages is imported by its old name and calls `alias`.
"""

import os
import sys
from collections.abc import Sequence
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec
from types import ModuleType

from fencewatch.compat import names, warn
from fencewatch.compat.clashes import CLASHES
from fencewatch.compat.moved import AliasLoader, current, register, table

MOVED = {
    "workitems.jobs.agreement": "workitems.jobs.job_type_table",
    "workitems.protocol.refused": "workitems.protocol.refusals",
    "workitems.said": "workitems.db.audit_context",
    "workitems.messages.places": "workitems.messages.configuration",
    **table("workitems.messages", "workitems.messages.http", "producers signatures"),
    **table("workitems.oversight", "workitems.audit", "checkpoints entries exports proofs publication tasks"),
    **table("workitems.oversight", "workitems.audit", audit="seals", keys="signing_keys", notes="signed_notes"),
    **table("workitems.oversight", "workitems.alerting.notifications", "channels", notices="notifier"),
    **table("workitems.oversight", "workitems.queries", "cursors find inbox item lists rows scope", figures="overview"),
    **table("workitems.oversight", "workitems.queries", looks="payload_checks", outcomes="late_outcomes"),
    **table("workitems.oversight", "workitems.queries", requests="approval_requests", runs="reconcile_runs"),
    **table("dashboard", "dashboard.pages", **{name: f"{name}.views" for name in ("approvals", "inbox", "job_types")}),
    **table("dashboard", "dashboard.pages.audit", audit="views", audit_forms="forms", archive="export"),
    **table("dashboard", "dashboard.pages.common", "action_forms"),
    **table("dashboard", "dashboard.pages.work", "actions item_page views", forms="filters", tables="table"),
    **table("dashboard", "dashboard.people", "access tokens"),
    **table("dashboard", "dashboard.processes", "logs", consumer="celery_consumer"),
    **table("dashboard", "workitems.conf", "environment", absent="no_database"),
    **table("dashboard", "workitems.messages.http", "request_body", intake="views", intake_urls="urls"),
    "dashboard.checks": "workitems.db.guards.safe_roles",
    "dashboard.printed": "dashboard.management.item_output",
    "dashboard.demo": "demo",
    "dashboard.servers": "demo.servers",
    **table("dashboard.servers", "dashboard.embedded", "postgres processes"),
}
"""Old path to new path below `fencewatch`, for the modules whose path changed by more than that prefix."""
_SPLIT_PACKAGE = "workitems.oversight"


def alias(package: str) -> None:
    """Make imports of `package` (`workitems` or `dashboard`) and its submodules resolve to `fencewatch.<package>`."""
    warn(f"import {package}", f"fencewatch.{package}", in_code=True)
    if package == "dashboard":
        # A Celery process of format 1 ran one handler at a time, so its handlers need not be thread-safe.
        os.environ.setdefault("FENCEWATCH_WORKER_CONCURRENCY", "1")
    if _FINDER not in sys.meta_path:
        sys.meta_path.insert(0, _FINDER)
        for name in [name for name in _EXTENDED if name in sys.modules]:
            _extend(sys.modules[name])
    register(package, f"fencewatch.{package}")


def _extend(module: ModuleType) -> None:
    key = _EXTENDED[module.__name__]
    if key in names.NAMES:
        names.restore(module.__name__)
    if key in CLASHES:
        CLASHES[key](module)


class _Finder(MetaPathFinder):
    """An import finder that resolves old module names, with or without the `fencewatch.` prefix."""

    # New names matter too, because `from workitems import states` imports the submodule by its new name.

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
            return ModuleSpec(name, AliasLoader(f"fencewatch.{MOVED[old]}"))
        new = f"{sys.modules[parent].__name__}.{child}"
        return ModuleSpec(name, AliasLoader(new)) if new != name and find_spec(new) else None


class _ExtendingLoader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        _extend(module)


_EXTENDED = {current(f"fencewatch.{name}"): name for name in (*names.NAMES, *CLASHES)}
_FINDER = _Finder()
