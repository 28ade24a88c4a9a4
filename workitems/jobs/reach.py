"""Reach: whether a job can reach its provider past `work`, as far as its bytecode shows.

Only what is known to be harmless counts as harmless. The project's own functions and classes are followed.
"""

import builtins
import dis
import inspect
import sysconfig
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from enum import Enum
from functools import cached_property, partial
from logging import Logger
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, SimpleNamespace
from typing import Any

from django.apps import apps
from django.conf import LazySettings
from django.db.models import Model

from fencewatch.workitems.errors import Terminal

# Modules by which a job may reach its provider, and all that reach other systems.
_HTTP = (
    *(
        "aiohttp",
        "boto3",
        "botocore",
        "grpc",
        "http.client",
        "httpx",
        "requests",
        "socket",
        "urllib.request",
        "urllib3",
    ),
    *("Adyen", "braintree", "gocardless_pro", "mollie", "paypalserversdk", "sendgrid", "square", "stripe", "twilio"),
)
CLIENTS = frozenset((*_HTTP, "django.core.mail", "ftplib", "paramiko", "pika", "redis", "smtplib", "websockets"))
_HARMLESS = (
    *("base64", "binascii", "collections", "contextlib", "copy", "dataclasses", "datetime", "decimal", "enum"),
    *("fractions", "hashlib", "_hashlib", "hmac", "io", "_io", "itertools", "json", "logging", "math", "pathlib", "re"),
    *("random", "secrets", "string", "structlog", "textwrap", "time", "typing", "urllib.parse", "uuid", "zoneinfo"),
    *("os.environ", "os.getenv", "os.getpid", "os.path", "asyncio.sleep", "threading.Event", "threading.Lock"),
    *("django.db.models", "django.shortcuts", "django.urls", "django.utils", "fencewatch"),
    *("httpx.BasicAuth", "httpx.Headers", "httpx.Response", "httpx.Timeout", "httpx.codes"),
)
_CALLS = frozenset({"post", "put", "patch", "delete", "call_sdk"})
_ANY_CODE = frozenset({"__import__", "eval", "exec", "getattr", "globals", "vars"})
_SENDS_SIGNALS = frozenset({"create", "delete", "get_or_create", "save", "update_or_create"})
_SPECIAL = ("__init__", "__post_init__", "__call__", "__enter__", "__exit__", "__getattr__", "__getitem__")
_DATA = (str, bytes, int, float, type(None), Enum, BaseException, Logger)
_LIBRARIES = tuple(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib"))
_MOST_VALUES = 10_000


@dataclass(kw_only=True, slots=True)
class Reach:
    """What a function uses besides `work`."""

    clients: set[str] = field(default_factory=set)  # HTTP clients and SDKs, outside the function of `call_sdk`
    unknown: set[str] = field(default_factory=set)  # code that cannot be judged
    calls_work: bool = False
    has_client_before_call: bool = False
    names_key: bool = False  # it reads `work.identity_key`
    judges_reply: bool = False  # it raises Terminal after its call

    @property
    def is_only_work(self) -> bool:
        """Whether it can act only through `work`."""
        return not (self.clients or self.unknown)


def reach_of(function: Callable[..., Any]) -> Reach:
    """Read the function, and all that it names. Its module must be loaded completely."""
    attributes: set[str] = set()
    while True:  # of an object only the attributes count that some code names, and they may lead to more code
        walk = _Walk(package=str(getattr(function, "__module__", "")).partition(".")[0], attributes=attributes)
        try:
            walk.value(function, getattr(function, "__name__", "the function"))
        except Exception as error:  # noqa: BLE001 - looking at a foreign object may run its code
            walk.found.unknown.add(f"code that raised {type(error).__name__}")
        if walk.named <= attributes:
            return walk.found
        attributes = attributes | walk.named


def ignores_key(function: Callable[..., Any]) -> bool:
    """Whether this function certainly uses neither its first argument nor `work.identity_key`."""
    code = getattr(function, "__code__", None)
    if not isinstance(function, FunctionType) or code is None or not code.co_argcount:
        return False
    used = {name for step in dis.get_instructions(code) for name in _names(step.argval)}
    return not used & {code.co_varnames[0], "identity_key"}


def _names(argument: object) -> tuple[object, ...]:
    return argument if isinstance(argument, tuple) else (argument,)


def _within(path: str, modules: Any) -> str | None:
    return next((name for name in modules if f"{path}.".startswith(f"{name}.")), None)


class _Walk:
    """One walk through the code, in the order in which it runs."""

    def __init__(self, *, package: str, attributes: set[str]) -> None:
        self.found = Reach()
        self.named: set[str] = set()  # the attributes that this walk has met
        self._package = package
        self._attributes = sorted(attributes)
        self._seen: dict[int, Any] = {}  # the values stay alive, so that no id comes twice

    def value(self, value: Any, name: str) -> None:
        if isinstance(value, _DATA) or id(value) in self._seen:
            return
        self._seen[id(value)] = value
        kind = value if isinstance(value, type) else type(value)
        owner = value if inspect.isfunction(value) or inspect.isbuiltin(value) else kind
        path = value.__name__ if inspect.ismodule(value) else f"{owner.__module__}.{owner.__qualname__}"
        if len(self._seen) > _MOST_VALUES:
            self.found.unknown.add("too much code")
        elif issubclass(kind, Model):
            self._models()
        elif isinstance(value, FunctionType) and self._is_of_project(value):
            self.value((value.__defaults__, value.__kwdefaults__), name)
            self._code(value.__code__, value)
        elif (parts := self._parts(value, kind)) is not None:
            for part in parts:
                self.value(part, name)
        elif not (issubclass(kind, BaseException | Enum) or _is_builtin(value)):
            self._library(path, name)
            if inspect.isfunction(value):  # a decorator of a library may hide a function of the project
                self.value(getattr(value, "__wrapped__", None), name)

    def _library(self, path: str, name: str) -> None:
        if _within(path, _HARMLESS):
            return
        if client := _within(path, _HTTP):
            self.found.clients.add(client)
            self.found.has_client_before_call |= not self.found.calls_work
        else:
            self.found.unknown.add(name)

    def _parts(self, value: Any, kind: type) -> list[Any] | None:
        """What a container, a wrapper or an object of the project consists of. None: it is something else."""
        if value is not kind and kind in (list, tuple, set, frozenset, dict):
            return list(value.values() if kind is dict else value)
        if isinstance(value, MethodType):
            return [value.__func__, value.__self__]
        if inspect.isbuiltin(value) and isinstance(value.__self__, list | set | dict):
            return [value.__self__]
        if isinstance(value, partial):
            return [value.func, value.args, value.keywords]
        if isinstance(value, property | cached_property | classmethod | staticmethod):
            return [getattr(value, name, None) for name in ("fget", "func", "__func__")]
        if kind is SimpleNamespace or (self._is_of_project(kind) and not issubclass(kind, BaseException)):
            special = [vars(one).get(name) for one in kind.__mro__ if self._is_of_project(one) for name in _SPECIAL]
            named = [inspect.getattr_static(value, name, None) for name in self._attributes]
            bases = [base for base in kind.__mro__[1:] if not self._is_of_project(base)]
            return [*filter(_is_written, special), *named, *bases]
        if _within(kind.__module__, ("fencewatch", "functools")) and hasattr(value, "__wrapped__"):
            return [value.__wrapped__]  # a job that is called as a function, or a cached function
        return None

    def _is_of_project(self, defined: Any) -> bool:
        module = inspect.getmodule(defined)
        file = defined.__code__.co_filename if isinstance(defined, FunctionType) else getattr(module, "__file__", "")
        # A wrapper of a library has the `__module__` of what it wraps, but its own globals.
        home = defined.__globals__.get("__name__") if isinstance(defined, FunctionType) else defined.__module__
        package = str(home).partition(".")[0]
        is_library = not file or file.startswith((*_LIBRARIES, "<frozen"))
        return package != "fencewatch" and (package == self._package or not is_library)

    def _code(self, code: CodeType, function: FunctionType) -> None:
        steps = [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]
        scopes = {
            "LOAD_GLOBAL": {**vars(builtins), **function.__globals__},
            "LOAD_DEREF": dict(_cells(function)),
        }
        calls = dict(_calls_of_work(steps, first=code.co_varnames[: min(code.co_argcount, 1)]))
        of_sdk = {
            given
            for start, end in calls.items()
            if steps[start].argval == "call_sdk"
            for given in _given(steps[start + 1 : end])
        }
        for at, step in enumerate(steps):
            name = step.argval
            self.found.calls_work |= at in calls.values()
            if isinstance(name, CodeType) and name not in of_sdk and name.co_name not in of_sdk:
                self._code(name, function)
            elif step.opname in ("LOAD_ATTR", "LOAD_SUPER_ATTR"):
                self.named.add(name)
                self.found.names_key |= name == "identity_key"
                if name in ("client", "async_client") and steps[at - 1].argval == "api":
                    self._library("httpx", name)
            elif step.opname == "IMPORT_NAME":
                self._library(name if not of_sdk else "", name)
            elif step.opname in scopes and name in scopes[step.opname] and name not in of_sdk:
                self._chain(name, scopes[step.opname][name], steps[at + 1 :])

    def _chain(self, name: str, value: Any, following: list[dis.Instruction]) -> None:
        """Judge what a name stands for. Of a module or the settings only the attribute counts that is read."""
        while following[0].opname == "LOAD_ATTR":
            attribute, is_ours = following[0].argval, type(value).__module__.startswith("fencewatch.")
            if is_ours and attribute in ("enqueue", "aenqueue"):
                return
            if is_ours and attribute in ("client", "async_client"):
                self._library("httpx", name)
            if not (type(value) is LazySettings or inspect.ismodule(value)):
                break
            if (
                inspect.ismodule(value)
                and attribute != "Terminal"
                and _within(f"{value.__name__}.{attribute}", _HARMLESS)
            ):
                return
            name, value, following = f"{name}.{attribute}", getattr(value, attribute, None), following[1:]
        if value is Terminal and following[0].opname not in ("CHECK_EXC_MATCH", "BUILD_TUPLE"):
            self.found.judges_reply |= self.found.calls_work
        if name in _ANY_CODE:
            self.found.unknown.add(name)
        self.value(value, name)

    def _models(self) -> None:
        """Judge the methods of all models and their managers that have a name which the code uses."""
        self.found.unknown |= {f"{name}()" for name in self._attributes if name.removeprefix("a") in _SENDS_SIGNALS}
        for model in apps.get_models():
            for owner in (model, *(type(manager) for manager in model._meta.managers)):
                for name in self._attributes:
                    member = inspect.getattr_static(owner, name, None)
                    inner = (inspect.getattr_static(member, part, None) for part in ("real_func", "func"))
                    function: Any = member.fget if isinstance(member, property) else next(filter(None, inner), member)
                    function = inspect.unwrap(function)
                    if isinstance(function, FunctionType) and not function.__module__.startswith("django."):
                        self.value(function, name)


def _is_builtin(value: Any) -> bool:
    return isinstance(value, type | BuiltinFunctionType) and getattr(builtins, value.__name__, None) is value


def _is_written(member: Any) -> bool:
    """Whether somebody wrote this method. Those that `dataclass` makes have no file."""
    return isinstance(member, FunctionType) and not inspect.unwrap(member).__code__.co_filename.startswith("<")


def _cells(function: FunctionType) -> Iterator[tuple[str, Any]]:
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        try:
            yield name, cell.cell_contents
        except ValueError:  # it is not assigned yet
            continue


def _calls_of_work(steps: list[dis.Instruction], *, first: tuple[str, ...]) -> Iterator[tuple[int, int]]:
    """For each call such as `work.post(…)`: the step that names the method, and the one that makes the call."""
    for start, step in enumerate(steps):
        is_of_work = steps[start - 1].opname.startswith(("LOAD_FAST", "LOAD_DEREF", "STORE_FAST_LOAD"))
        if step.opname != "LOAD_ATTR" or step.argval not in _CALLS or not is_of_work:
            continue
        if _names(steps[start - 1].argval)[-1] not in ("work", *first):
            continue
        depth, skips_to = dis.stack_effect(step.opcode, step.arg), 0
        for end, later in enumerate(steps[start + 1 :], start + 1):
            if later.offset < skips_to:  # the other branch of `a if b else c`
                continue
            skips_to = later.argval if later.opname == "JUMP_FORWARD" else 0
            depth += dis.stack_effect(later.opcode, later.arg, jump=False)
            if depth <= 0 and later.opname.startswith("CALL"):
                yield start, end
                break


def _given(arguments: list[dis.Instruction]) -> set[Any]:
    """The function that `work.call_sdk` gets: the code of a lambda, or a name."""
    made = {step.argval for step in arguments if isinstance(step.argval, CodeType)}
    return made or ({arguments[0].argval} if len(arguments) == 1 else set())
