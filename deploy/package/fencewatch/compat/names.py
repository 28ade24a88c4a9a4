"""Module attributes that were renamed or moved since the first release. A module `__getattr__` resolves them."""

import sys
from collections.abc import Callable, Sequence
from copy import copy
from functools import partial
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder
from pkgutil import resolve_name
from types import ModuleType
from typing import Any

from fencewatch.compat import warn
from fencewatch.compat.moved import current

_SEND = "protocol.send([Write(…), …])"
_MANY = {
    f"{verb}_many": (f"compat.protocol:{verb}_many", _SEND)
    for verb in ("complete", "fail", "park", "quarantine", "release")
}
_LEASES = {
    "heartbeat_many": ("compat.protocol:heartbeat_many", _SEND),
    "extend_waiting": ("compat.protocol:extend_waiting", "protocol.heartbeat"),
}
_HOLD = {"hold": ("compat.protocol:hold", "protocol.lock")}

NAMES: dict[str, dict[str, str | tuple[str, str]]] = {
    "workitems.protocol": {**_HOLD, **_MANY, **_LEASES},
    "workitems.protocol.fence": {**_HOLD, **_MANY, "fault_of": "workitems.protocol.writes:fault_of"},
    "workitems.protocol.lease": {**_LEASES, "heartbeat": "workitems.protocol:heartbeat"},
    "workitems.jobs.work": {
        "KEY_LABEL": "workitems.identifiers:KEY_LABEL",
        "Work.take_turn": ("compat.batches:take_turn", "Work.start"),
    },
    "workitems.jobs.worker": {
        "run_batch": ("compat.batches:run_batch", "worker.work_until_idle"),
        "Waiting": ("compat.batches:Waiting", "worker.work_until_idle"),
        "see_to": "workitems.worker.attempt:carry_out",
    },
    "workitems.jobs.tasks": {"look_on_commit": "workitems.worker.tasks:check_on_commit"},
    "workitems.jobs.stores": {
        **{name: f"workitems.jobs.s3_payloads:{name}" for name in ("S3Payloads", "key_of", "s3")},
        "REPLACEMENT": "workitems.jobs.payloads.storage:REPLACEMENT",
        "run": ("compat.protocol:run", "the methods of stores.payload_store()"),
    },
    "workitems.jobs.definition": {
        "Handler": "workitems.jobs.work:Handler",
        "Reconciler": "workitems.jobs.reconcile:Reconciler",
    },
    "workitems.jobs.payloads": {name: f"workitems.jobs.payloads.validator:{name}" for name in ("VALIDATOR", "FORMATS")},
    "workitems.jobs.checker": {
        "Look": "workitems.worker.payload_checker:TakenCheck",
        "see_to": "workitems.worker.payload_checker:carry_out",
    },
    "workitems.jobs.reconciler": {"see_to": "workitems.worker.reconciler:carry_out"},
    "workitems.states": {
        "HONEST_CLAIM": "workitems.states:DUPLICATE_RISK",
        "QUARANTINE_REASON": ("workitems.jobs.payloads.explanations:_REASONS", "the module jobs.payloads.explanations"),
        "TAKES_TWO": "workitems.verbs:TAKES_TWO",
    },
    "workitems.guards.safe_roles": {"require_bound_roles": "workitems.db.guards.safe_roles:require_safe_roles"},
    "dashboard": {"VERSION": ":__version__"},
}
"""By module and old name, the object's current path below `fencewatch`. A pair also names the recommended replacement."""
# These keep their old attributes under their current path too. The others get them once a program uses an old path.
_PUBLIC = ("protocol", "jobs.stores", "jobs.tasks", "jobs.work", "jobs.worker")
AFTER_IMPORT: dict[str, Callable[[ModuleType], None]] = {}
"""By module, the function that extends it once it has run. So the module itself need not import this package."""


class _Extender(MetaPathFinder):
    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path) if name in AFTER_IMPORT else None
        if spec is not None:
            loader: Any = copy(spec.loader)
            loader.exec_module = partial(self._run, loader.exec_module)
            spec.loader = loader
        return spec

    def _run(self, execute: Callable[[ModuleType], None], module: ModuleType) -> None:
        execute(module)
        AFTER_IMPORT[module.__name__](module)


def install() -> None:
    """Install the import hook for `AFTER_IMPORT` ahead of Python's own finder, unless that has been done."""
    if not AFTER_IMPORT:
        AFTER_IMPORT.update({current(f"fencewatch.workitems.{name}"): restore for name in _PUBLIC})
        sys.meta_path.insert(0, _Extender())


def restore(module: ModuleType) -> None:
    """Make a `fencewatch` module's attributes available under the names that they had in the first release."""
    key = next(old for old in NAMES if current(f"fencewatch.{old}") == module.__name__)
    vars(module)["__getattr__"] = partial(_find, key)
    for name in NAMES[key]:
        owner, _, method = name.rpartition(".")
        if owner:
            setattr(getattr(module, owner), method, _method(key, name))


def advice(module: str, name: str) -> str:
    """Return what to use instead of the deprecated attribute `name` of `module`, for its deprecation warning."""
    entry = NAMES[module][name]
    return _place(entry).replace(":", ".") if isinstance(entry, str) else entry[1]


def _find(module: str, name: str) -> Any:
    if name not in NAMES[module]:
        raise AttributeError(f"module 'fencewatch.{module}' has no attribute {name!r}")
    warn(f"{module}.{name}", advice(module, name), in_code=True)
    entry = NAMES[module][name]
    return resolve_name(_place(entry if isinstance(entry, str) else entry[0]))


def _place(entry: str) -> str:
    return f"fencewatch.{entry}".replace(".:", ":")


def _method(module: str, name: str) -> Callable[..., Any]:
    return lambda *arguments, **options: _find(module, name)(*arguments, **options)
