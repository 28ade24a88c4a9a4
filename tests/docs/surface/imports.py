"""What Python programs import: modules, signatures, and the members of classes."""

import dataclasses
import dis
import enum
import inspect
import os
import pkgutil
import re
from collections.abc import Iterable, Iterator, Sequence
from importlib import import_module
from typing import Any
from unittest import mock

from fencewatch.compat.names import NAMES as OLD_NAMES
from tests.docs.pages import PAGES, code_of

JOBS = "fencewatch.workitems.jobs"
MODULES = (
    *("fencewatch", "fencewatch.middleware", "fencewatch.testing"),
    *("fencewatch.workitems.errors", "fencewatch.workitems.protocol", JOBS),
    *(f"{JOBS}.{name}" for name in ("backfill", "payloads", "s3_payloads", "stores", "tasks")),
)
NAMES = (
    *("fencewatch.workitems.states:QuarantineReason", "fencewatch.workitems.states:State"),
    *(f"{JOBS}.worker:run_one", f"{JOBS}.worker:work_until_idle"),
)
# Settings, units and sessions hold these paths. Only frameworks call what is behind them.
PATHS = (
    *("fencewatch.__main__", "fencewatch.apps:FencewatchConfig", "fencewatch.pytest_plugin:drill"),
    *("fencewatch.workitems.settings", "fencewatch.dashboard.settings", "fencewatch.dashboard.intake_settings"),
    *("fencewatch.dashboard.wsgi:application", "fencewatch.dashboard.intake_wsgi:application"),
    *("fencewatch.dashboard.gunicorn_pages:wsgi_app", "fencewatch.dashboard.gunicorn_intake:wsgi_app"),
    *("fencewatch.dashboard.celery:app", "fencewatch.urls:urlpatterns"),
    "fencewatch.dashboard.people.host_sign_in:HostAccounts",
    "fencewatch.dashboard.people.sign_in:LimitedTries",
)
# Format 1's public modules. They are today's modules under another name, so their contents are not listed twice.
OLD_PATHS = (
    *(f"workitems.{name}" for name in ("errors", "identifiers", "jobs", "protocol", "states", "tenancy")),
    *(f"workitems.jobs.{name}" for name in ("definition", "payloads", "stores", "tasks", "work", "worker")),
    *(f"workitems.jobs.targets.{name}" for name in ("conditional_store", "idempotent_api", "plain_external")),
    *(
        "workitems.jobs.targets.same_database",
        "dashboard.celery:app",
        "dashboard.settings",
        "dashboard.intake_settings",
    ),
    *("dashboard.wsgi:application", "dashboard.intake_wsgi:application"),
)
_MISSING = object()


def lines(released: Sequence[str]) -> Iterator[str]:
    """The lines of today's names and of those released: a name stays public when it moves, or leaves the documents."""
    targets = import_module(f"{JOBS}.targets")
    modules = [*MODULES, *(module.name for module in pkgutil.iter_modules(targets.__path__, f"{JOBS}.targets."))]
    offered = {f"{module}:{name}" for module in modules for name in _names_of(import_module(module))}
    old_names = {f"{module}:{name.partition('.')[0]}" for module, names in OLD_NAMES.items() for name in names}
    subjects = {
        *(("python", name) for name in (*offered, *NAMES, *_in_documents(), *old_names)),
        *(("path", path) for path in (*PATHS, *OLD_PATHS)),
    }
    return of_subjects(subjects | subjects_of(released))


def subjects_of(released: Iterable[str]) -> set[tuple[str, str]]:
    return {(found[1], found[2]) for line in released if (found := re.match(r"(python|path) ([\w.]+(:\w+)?)", line))}


def of_subjects(subjects: Iterable[tuple[str, str]]) -> Iterator[str]:
    """Old spellings come last, since their import adds to the modules."""
    for kind, name in sorted(subjects, key=lambda subject: (not subject[1].startswith("fencewatch"), subject)):
        if kind == "python":
            yield from describe(name)
        elif find(name) is not _MISSING:
            yield f"path {name}"


def _names_of(module: Any) -> list[str]:
    own = (name for name, value in vars(module).items() if getattr(value, "__module__", None) == module.__name__)
    functions_and_classes = [name for name in own if not name.startswith("_") and _is_code(getattr(module, name))]
    return list(getattr(module, "__all__", functions_and_classes))


def _is_code(value: Any) -> bool:
    return inspect.isclass(value) or inspect.isfunction(inspect.unwrap(value))


def _in_documents() -> Iterator[str]:
    for code in (code for page in PAGES for code in code_of(page)):
        for module, names in re.findall(r"from (fencewatch[\w.]*) import (\([^)]+\)|[\w, ]+)", code):
            yield from (f"{module}:{name}" for name in re.findall(r"\w+", re.sub(r" as \w+", "", names)))


def find(name: str) -> Any:
    """What `module:attribute` leads to. The modules of the intake are imported without the other roles' addresses."""
    module, _, attribute = name.partition(":")
    with mock.patch.dict(os.environ):
        if "intake" in module:
            for variable in [key for key in os.environ if key.endswith("DATABASE_URL") and "INTAKE" not in key]:
                del os.environ[variable]
        try:
            found = import_module(module)
        except ModuleNotFoundError:
            return _MISSING
    return getattr(found, attribute, _MISSING) if attribute else found


def describe(name: str) -> Iterator[str]:
    """The lines of a function, a value, or a class with its members. There are none if the name leads nowhere."""
    found = find(name)
    if found is _MISSING:
        return
    if not inspect.isclass(found):
        yield f"python {name}{_signature(found)}"
        return
    if issubclass(found, enum.Enum):
        yield f"python {name}"
        yield from (f"python {name}.{key}: equals {member.value!r}" for key, member in found.__members__.items())
    else:
        constructor = found.__new__ if issubclass(found, tuple) else found.__init__
        is_ours = issubclass(found, tuple) or _is_ours(constructor)
        yield f"python {name}{_signature(constructor, skip=1) if is_ours else ''}"
    if issubclass(found, Exception):
        yield from (f"python {name}: derives from {base.__name__}" for base in found.__mro__[1:-3])
    for member in _members(found):
        static = inspect.getattr_static(found, member, None)
        skip = 1 if inspect.isfunction(static) else 0  # `self`; a class method is bound already
        yield f"python {name}.{member}{_signature(getattr(found, member, None), skip=skip)}"


def _is_ours(value: Any) -> bool:
    return str(getattr(value, "__module__", "")).startswith("fencewatch")


def _members(of_class: type) -> set[str]:
    """Methods, properties, fields and the attributes that `__init__` sets, also those of Fencewatch's base classes."""
    names = {field.name for field in dataclasses.fields(of_class)} if dataclasses.is_dataclass(of_class) else set()
    for base in filter(_is_ours, of_class.__mro__):
        names |= {*vars(base), *inspect.get_annotations(base)}
        if inspect.isfunction(start := vars(base).get("__init__")) and _is_ours(start):
            names |= {
                step.argval for step in dis.get_instructions(inspect.unwrap(start)) if step.opname == "STORE_ATTR"
            }
    names -= set(getattr(of_class, "__members__", ()))
    return {name for name in names if not name.startswith("_") or name == "__call__"}


def _signature(function: Any, *, skip: int = 0) -> str:
    """The parameters without their types and the values of their defaults. Empty for what is no function."""
    if not inspect.isfunction(inspect.unwrap(function)) and not inspect.ismethod(function):
        return ""
    given = list(inspect.signature(function).parameters.values())
    skip = 0 if given and given[0].kind is given[0].VAR_POSITIONAL else skip  # then `self` is one of many
    parameters = [
        parameter.replace(
            annotation=parameter.empty, default=parameter.empty if parameter.default is parameter.empty else ...
        )
        for parameter in given[skip:]
    ]
    text = str(inspect.Signature(parameters)).replace("=Ellipsis", "=...")
    return f"{text} async" if inspect.iscoroutinefunction(function) else text
