"""Import hook that resolves a checkout's old `workitems.…` and `dashboard.…` imports to the same `fencewatch` modules.

This module is loaded only when one of those two packages is imported by its old name and calls `alias`.
"""

import os
import sys
from collections.abc import Sequence
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType

from fencewatch.compat import names, warn
from fencewatch.compat.clashes import CLASHES
from fencewatch.compat.moved import AliasLoader, current, register, table

_SPLIT_PACKAGE = "workitems.oversight"
MOVED = {
    "workitems.jobs.agreement": "workitems.jobs.registration.job_type_table",
    "workitems.protocol.refused": "workitems.protocol.refusals",
    "workitems.said": "workitems.db.audit_context",
    "workitems.messages.places": "workitems.features.messages.configuration",
    **table("workitems.messages", "workitems.features.messages.http", "producers signatures"),
    **table(_SPLIT_PACKAGE, "workitems.features.audit", "checkpoints entries exports proofs publication tasks"),
    **table(_SPLIT_PACKAGE, "workitems.features.audit", audit="seals", keys="signing_keys", notes="signed_notes"),
    **table(_SPLIT_PACKAGE, "workitems.features.alerting.notifications", "channels", notices="notifier"),
    **table(_SPLIT_PACKAGE, "workitems.queries.common", "cursors rows scope", looks="payload_checks"),
    **table(_SPLIT_PACKAGE, "workitems.queries.overview", figures="overview", outcomes="late_outcomes"),
    **table(_SPLIT_PACKAGE, "workitems.queries.work", "find item lists", runs="reconcile_runs"),
    **table(_SPLIT_PACKAGE, "workitems.queries", inbox="inbox.inbox", requests="approvals.approval_requests"),
    **table("dashboard", "dashboard.pages", **{name: f"{name}.views" for name in ("approvals", "inbox", "job_types")}),
    **table("dashboard", "dashboard.pages.audit", audit="views", audit_forms="forms", archive="export"),
    **table("dashboard", "dashboard.pages.common", "action_forms"),
    **table("dashboard", "dashboard.pages.work", "actions item_page views", forms="filters", tables="table"),
    **table("dashboard", "dashboard.people", "access tokens"),
    **table("dashboard", "dashboard.processes", "logs", consumer="celery_consumer"),
    **table("dashboard", "workitems.conf", "environment", absent="no_database"),
    **table("dashboard", "workitems.features.messages.http", "request_body", intake="views", intake_urls="urls"),
    "dashboard.checks": "workitems.db.guards.safe_roles",
    "dashboard.printed": "dashboard.management.item_output",
    "dashboard.demo": "demo",
    "dashboard.servers": "demo.servers",
    **table("dashboard.servers", "dashboard.embedded", "postgres processes"),
}
"""Old path to new path below `fencewatch`, for the modules whose path changed by more than that prefix."""


def alias(package: str) -> None:
    """Make imports of `package` (`workitems` or `dashboard`) and its submodules resolve to `fencewatch.<package>`."""
    warn(f"import {package}", f"fencewatch.{package}", in_code=True)
    if package == "dashboard":
        # A Celery process of format 1 ran one handler at a time, so its handlers need not be thread-safe.
        os.environ.setdefault("FENCEWATCH_WORKER_CONCURRENCY", "1")
    if _FINDER not in sys.meta_path:
        sys.meta_path.insert(0, _FINDER)
        names.install()
        names.AFTER_IMPORT.update(dict.fromkeys(_EXTENDED, _extend))
        for name in [name for name in _EXTENDED if name in sys.modules]:
            _extend(sys.modules[name])
    register(package, f"fencewatch.{package}")


def _extend(module: ModuleType) -> None:
    key = _EXTENDED[module.__name__]
    if key in names.NAMES:
        names.restore(module)
    if key in CLASHES:
        CLASHES[key](module)


class _Finder(MetaPathFinder):
    """An import finder that resolves old module names, with or without the `fencewatch.` prefix."""

    # New names matter too, because `from workitems import states` imports the submodule by its new name.

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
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


_EXTENDED = {current(f"fencewatch.{name}"): name for name in (*names.NAMES, *CLASHES)}
_FINDER = _Finder()
