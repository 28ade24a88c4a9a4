"""Static analysis of whether a handler can query a database, so that a worker knows if it needs a connection."""

import dis
import inspect
import sys
from collections.abc import Callable, Iterator
from enum import Enum, auto
from importlib.util import resolve_name
from types import FunctionType
from typing import Any

from fencewatch.workitems.jobs.analysis.bytecode import imports
from fencewatch.workitems.jobs.analysis.call_graph import Walk, within

_DATABASE = ("django.db", "django.utils.connection")
_ENQUEUES = frozenset({"enqueue", "aenqueue", "settle", "asettle"})
_RUNS_ANY_CODE = frozenset({"importlib", "pickle", "_pickle", "pkgutil", "runpy"})
_NO_DATABASE = (*(sys.stdlib_module_names - _RUNS_ANY_CODE), "asgiref", "fencewatch")


class Use(Enum):
    """A handler's use of Django's database connections."""

    NONE = auto()  # all that it calls is known to send no query
    POSSIBLE = auto()  # it calls code that cannot be analysed
    LIKELY = auto()  # it names a model or a connection, or enqueues


def database_use(function: Callable[..., Any]) -> Use:
    """Find out from the bytecode of a function, and of the project's code that it calls, if it can query a database."""
    attributes: set[str] = set()
    while True:  # to a fixed point, as in `reach_of`
        walk = _DatabaseWalk(package=str(getattr(function, "__module__", "")).partition(".")[0], attributes=attributes)
        try:
            walk.value(function, "the function")
            # A function of Fencewatch stands for code that it finds only when it runs.
            is_seen = walk.is_of_project(inspect.unwrap(function)) and not walk.found.unknown
        except Exception:  # noqa: BLE001 - inspecting a foreign object may run its code
            return Use.POSSIBLE
        if walk.names_database or walk.named & _ENQUEUES:
            return Use.LIKELY
        if walk.named <= attributes:
            return Use.NONE if is_seen else Use.POSSIBLE
        attributes = attributes | walk.named


class _DatabaseWalk(Walk):
    """One pass over a handler's bytecode that looks for models and connections."""

    names_database = False

    def _models(self) -> None:
        self.names_database = True

    def _library(self, path: str, name: str) -> None:
        if within(path, _DATABASE):
            self.names_database = True
        elif not within(path, _NO_DATABASE):
            super()._library(path, name)

    def _chain(self, name: str, value: Any, following: list[dis.Instruction]) -> None:
        self.names_database |= any(step.opname == "LOAD_ATTR" and step.argval in _ENQUEUES for step in following[:1])
        super()._chain(name, value, following)

    def _imports(self, steps: list[dis.Instruction], function: FunctionType) -> Iterator[tuple[str, Any]]:
        """Yield what the imports in `steps` bind, but import nothing: that could hold up the worker's main thread."""
        for variable, module, attribute in imports(steps):
            found = sys.modules.get(resolve_name(module, function.__globals__.get("__package__")))
            if found is None or (attribute is not None and attribute not in vars(found)):
                self.found.unknown.add(module)
            else:
                yield variable, found if attribute is None else vars(found)[attribute]
