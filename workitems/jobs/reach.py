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
from types import CodeType, FunctionType, MethodType, SimpleNamespace
from typing import Any

from django.apps import apps
from django.conf import LazySettings
from django.db.models import Model

from fencewatch.workitems.errors import Terminal

# Modules that reach other systems.
CLIENTS = frozenset(
    (
        *("aiohttp", "boto3", "botocore", "ftplib", "grpc", "httpx", "paramiko", "pika", "redis"),
        *("requests", "smtplib", "socket", "urllib3", "websockets"),
        *("django.core.mail", "http.client", "urllib.request", "stripe", "twilio"),
        *("Adyen", "braintree", "gocardless_pro", "mollie", "paypalserversdk", "sendgrid", "square"),
    )
)
_HARMLESS = (
    *("base64", "binascii", "collections", "contextlib", "copy", "dataclasses", "datetime", "decimal", "enum"),
    *("fractions", "hashlib", "_hashlib", "hmac", "io", "_io", "itertools", "json", "logging", "math", "pathlib", "re"),
    *("random", "secrets", "string", "textwrap", "time", "typing", "urllib.parse", "uuid", "zoneinfo"),
    *("os.environ", "os.getenv", "os.getpid", "os.path", "asyncio.sleep", "threading.Event", "threading.Lock"),
    *("django.db.models", "django.shortcuts", "django.urls", "django.utils", "fencewatch"),
    *("httpx.BasicAuth", "httpx.Headers", "httpx.Response", "httpx.Timeout", "httpx.codes"),
)
_CALLS = frozenset({"post", "put", "patch", "delete", "call_sdk"})
_ANY_CODE = frozenset({"__import__", "eval", "exec", "getattr", "globals", "vars"})
_SENDS_SIGNALS = frozenset({"create", "delete", "get_or_create", "save", "update_or_create"})
_DATA = (str, bytes, int, float, type(None), Enum, BaseException)
_LIBRARIES = tuple(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib"))
_MOST_VALUES = 10_000


@dataclass(kw_only=True, slots=True)
class Reach:
    """What a function uses besides `work`."""

    clients: set[str] = field(default_factory=set)  # HTTP clients and SDKs, outside the function of `call_sdk`
    unknown: set[str] = field(default_factory=set)  # code that cannot be judged
    calls_work: bool = False
    names_key: bool = False  # it reads `work.identity_key`
    judges_reply: bool = False  # it raises Terminal after its call

    @property
    def is_only_work(self) -> bool:
        """Whether it can act only through `work`."""
        return not (self.clients or self.unknown)


def reach_of(function: Callable[..., Any]) -> Reach:
    """Read the function, and all that it names. Its module must be loaded completely."""
    walk = _Walk(package=getattr(function, "__module__", "").partition(".")[0])
    try:
        walk.value(function, getattr(function, "__name__", "the function"))
        walk.models()
    except Exception as error:  # noqa: BLE001 - looking at a foreign object may run its code
        walk.found.unknown.add(f"code that raised {type(error).__name__}")
    return walk.found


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
    def __init__(self, *, package: str) -> None:
        self.found = Reach()
        self._package = package
        self._seen: dict[int, Any] = {}  # the values stay alive, so that no id comes twice
        self._attributes: set[str] = set()
        self._has_models = False

    def value(self, value: Any, name: str) -> None:
        if isinstance(value, _DATA) or id(value) in self._seen:
            return
        self._seen[id(value)] = value
        kind = value if isinstance(value, type) else type(value)
        owner = value if inspect.isroutine(value) or isinstance(value, type) else kind
        path = value.__name__ if inspect.ismodule(value) else f"{owner.__module__}.{owner.__qualname__}"
        if len(self._seen) > _MOST_VALUES:
            self.found.unknown.add("too much code")
        elif issubclass(kind, Model):
            self._has_models = True
        elif isinstance(value, FunctionType) and self._is_of_project(value):
            self._code(value.__code__, value)
            self.value((value.__defaults__, value.__kwdefaults__), name)
        elif (parts := self._parts(value, kind)) is not None:
            for part in parts:
                self.value(part, name)
        elif (
            issubclass(kind, (BaseException, Enum)) or _within(path, _HARMLESS) or kind.__module__.endswith("itertools")
        ):
            return
        elif client := _within(path, CLIENTS):
            self.found.clients.add(client)
        elif not (path.startswith("builtins.") and getattr(builtins, getattr(value, "__name__", ""), None) is value):
            self.found.unknown.add(name)

    def _parts(self, value: Any, kind: type) -> list[Any] | None:
        """What a container, a wrapper or an object of the project consists of. None: it is something else."""
        if kind in (list, tuple, set, frozenset, dict) and value is not kind:
            return list(value.values() if kind is dict else value)
        if isinstance(value, MethodType):
            return [value.__func__, value.__self__]
        if inspect.isbuiltin(value) and isinstance(value.__self__, list | set | dict):
            return [value.__self__]
        if isinstance(value, partial):
            return [value.func, value.args, value.keywords]
        if isinstance(value, property | cached_property | classmethod | staticmethod):
            return [getattr(value, name, None) for name in ("fget", "func", "__func__")]
        if kind is SimpleNamespace or (self._is_of_project(kind) and not issubclass(kind, BaseException | Enum)):
            state = [] if value is kind else list(getattr(value, "__dict__", {}).values())
            if kind is SimpleNamespace or hasattr(kind, "__slots__"):
                return state if kind is SimpleNamespace and value is not kind else None
            written = [one for name, one in vars(kind).items() if not name.startswith("__") or _is_written(one)]
            return [*state, *written, *kind.__bases__]
        if hasattr(value, "__wrapped__") and _within(kind.__module__, ("fencewatch", "functools")):
            return [value.__wrapped__]  # a job that is called as a function, or a cached function
        return None

    def _is_of_project(self, defined: Any) -> bool:
        module = inspect.getmodule(defined)
        file = defined.__code__.co_filename if isinstance(defined, FunctionType) else getattr(module, "__file__", "")
        package = str(defined.__module__).partition(".")[0]
        is_library = not file or file.startswith((*_LIBRARIES, "<frozen"))
        return package != "fencewatch" and (package == self._package or not is_library)

    def _code(self, code: CodeType, function: FunctionType) -> None:
        steps = list(dis.get_instructions(code))
        outside = {**function.__builtins__, **function.__globals__}
        cells = dict(_cells(function))
        of_sdk = _given_to_sdk(steps)
        for at, step in enumerate(steps):
            name = step.argval
            if isinstance(name, CodeType) and name not in of_sdk and name.co_name not in of_sdk:
                self._code(name, function)
            elif step.opname == "LOAD_ATTR":
                self._attribute(name)
            elif step.opname == "IMPORT_NAME" and not _within(name, _HARMLESS):
                client = _within(name, CLIENTS)
                (self.found.clients if client and not of_sdk else self.found.unknown).add(client or name)
            elif step.opname in ("LOAD_GLOBAL", "LOAD_DEREF") and name not in of_sdk:
                scope = outside if step.opname == "LOAD_GLOBAL" else cells
                if name in scope:
                    self._named(name, scope[name], steps[at + 1 :])

    def _attribute(self, name: str) -> None:
        self._attributes.add(name)
        self.found.calls_work |= name in _CALLS
        self.found.names_key |= name == "identity_key"
        if name in ("client", "async_client"):  # of the Api itself
            self.found.clients.add("httpx")

    def _named(self, name: str, value: Any, following: list[dis.Instruction]) -> None:
        """Judge what a name stands for. Of a module or the settings only the attribute counts that is read."""
        while following and following[0].opname == "LOAD_ATTR":
            attribute = following[0].argval
            if attribute in ("enqueue", "aenqueue") and type(value).__module__.startswith("fencewatch."):
                return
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

    def models(self) -> None:
        """Judge the methods of models, their managers and querysets, by the names that the code uses."""
        done: set[str] = set()
        while self._has_models and (names := self._attributes - done):
            done |= names
            self.found.unknown |= {f"{name}()" for name in names if name.removeprefix("a") in _SENDS_SIGNALS}
            for model in apps.get_models():
                for owner in (model, *(type(manager) for manager in model._meta.managers)):
                    for name in names:
                        member = inspect.getattr_static(owner, name, None)
                        function = getattr(member, "fget", None) or getattr(member, "real_func", None) or member
                        function = inspect.unwrap(getattr(function, "__func__", getattr(function, "func", function)))
                        if isinstance(function, FunctionType) and not function.__module__.startswith("django."):
                            self.value(function, name)


def _is_written(member: Any) -> bool:
    """Whether somebody wrote this method. Those that `dataclass` makes have no file."""
    return isinstance(member, FunctionType) and not inspect.unwrap(member).__code__.co_filename.startswith("<")


def _cells(function: FunctionType) -> Iterator[tuple[str, Any]]:
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        try:
            yield name, cell.cell_contents
        except ValueError:  # it is not assigned yet
            continue


def _given_to_sdk(steps: list[dis.Instruction]) -> set[Any]:
    """The functions that `work.call_sdk` gets: the code of a lambda, or a name."""
    given: set[Any] = set()
    for at in (at for at, step in enumerate(steps) if step.opname == "LOAD_ATTR" and step.argval == "call_sdk"):
        arguments = []
        for step in steps[at + 1 :]:
            if step.opname.startswith("CALL"):
                break
            arguments.append(step.argval)
        made = {argument for argument in arguments if isinstance(argument, CodeType)}
        given |= made or set(arguments if len(arguments) == 1 else ())
    return given
