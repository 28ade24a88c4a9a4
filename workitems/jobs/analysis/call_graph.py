"""Static analysis of whether a handler can call its provider directly, bypassing its `work` argument.

The analysis reads bytecode and follows the project's own functions and classes. Only allow-listed code counts as
harmless.
"""

import builtins
import dis
import inspect
import sysconfig
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum
from functools import cached_property, partial
from importlib import import_module
from logging import Logger
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

from django.apps import apps
from django.conf import LazySettings
from django.db.models import Manager, Model, QuerySet
from django.utils import functional
from django.utils.functional import LazyObject

from fencewatch.workitems.errors import Terminal
from fencewatch.workitems.jobs.analysis.bytecode import (
    calls_of_work,
    given_to_sdk,
    imports,
    is_for_closure,
    names_in,
    uses_result,
)

# Modules that can call a provider. _CLIENTS adds those that reach other external systems.
_HTTP = (
    *("aiohttp", "grpc", "http.client", "httpx", "requests", "socket", "urllib.request", "urllib3"),
    *("boto3", "botocore"),
    *("Adyen", "braintree", "gocardless_pro", "mollie", "paypalserversdk", "sendgrid", "square", "stripe", "twilio"),
)
_APIS = ("fencewatch.workitems.jobs.providers", "fencewatch.workitems.features.presets")
_CLIENTS = frozenset((*_HTTP, "django.core.mail", "ftplib", "paramiko", "pika", "redis", "smtplib", "websockets"))
_HARMLESS = (
    *("base64", "binascii", "collections", "contextlib", "copy", "dataclasses", "datetime", "decimal", "enum"),
    *("fractions", "hashlib", "_hashlib", "hmac", "io", "_io", "itertools", "json", "logging", "math", "pathlib", "re"),
    *("random", "secrets", "string", "structlog", "textwrap", "time", "typing", "urllib.parse", "uuid", "zoneinfo"),
    *("os.environ", "os.getenv", "os.getpid", "os.path", "asyncio.sleep", "threading.Event", "threading.Lock"),
    *("django.db.models", "django.shortcuts", "django.urls", "fencewatch"),
    *(f"django.utils.{name}" for name in ("crypto", "dateparse", "formats", "html", "text", "timezone", "translation")),
    *("httpx.BasicAuth", "httpx.Headers", "httpx.Response", "httpx.Timeout", "httpx.codes"),
)
_ANY_CODE = frozenset({"__import__", "eval", "exec", "getattr", "globals", "vars"})
_SENDS_SIGNALS = frozenset({"create", "delete", "get_or_create", "save", "update_or_create"})
_SPECIAL = ("__init__", "__post_init__", "__call__", "__enter__", "__exit__", "__getattr__", "__getitem__")
_DATA = (str, bytes, int, float, type(None), Enum, BaseException, Logger)
_LIBRARIES = tuple(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib"))
_OF_VARIABLES = frozenset((*dis.haslocal, *dis.hasfree))
_MAX_VALUES = 10_000


@dataclass(kw_only=True, slots=True)
class Reach:
    """The result of a handler's static analysis: the HTTP clients and unanalysable code that it uses directly."""

    clients: set[str] = field(default_factory=set)  # HTTP clients and SDKs, outside the function of `call_sdk`
    unknown: set[str] = field(default_factory=set)  # code that cannot be analysed
    calls_work: bool = False
    has_client_before_call: bool = False
    names_key: bool = False  # it reads `work.identity_key`
    judges_reply: bool = False  # it uses the response to its call, and may then raise Terminal
    functions: set[FunctionType] = field(default_factory=set)  # the project's own that it reaches, and itself
    systems: set[str] = field(default_factory=set)  # every client of an external system that it names, mail included

    @property
    def is_only_work(self) -> bool:
        """Return whether the analysed handler can have external effects only through its `work` argument."""
        return not (self.clients or self.unknown)


def reach_of(function: Callable[..., Any]) -> Reach:
    """Find the HTTP clients and unanalysable code that a function can reach. Its module must be fully imported."""
    attributes: set[str] = set()
    while True:  # repeat to a fixed point: only attributes that the code names are followed, and they may name more
        walk = Walk(package=str(getattr(function, "__module__", "")).partition(".")[0], attributes=attributes)
        try:
            walk.value(function, getattr(function, "__name__", "the function"))
        except Exception as error:  # noqa: BLE001 - inspecting a foreign object may run its code
            walk.found.unknown.add(f"code that raised {type(error).__name__}")
        if walk.named <= attributes:
            return walk.found
        attributes = attributes | walk.named


def ignores_key(function: Callable[..., Any]) -> bool:
    """Return True if a `work.call_sdk` callback certainly never uses the idempotency key, its first argument.

    Reading `work.identity_key` counts as a use too.
    """
    place = int(isinstance(function, MethodType))  # after `self`
    code = getattr(function, "__code__", None)
    if not isinstance(function, FunctionType | MethodType) or code is None or code.co_argcount <= place:
        return False
    steps = list(dis.get_instructions(code))
    used = {name for step in steps if step.opcode in _OF_VARIABLES for name in names_in(step.argval)}
    return code.co_varnames[place] not in used and all(step.argval != "identity_key" for step in steps)


def within(path: str, modules: Any) -> str | None:
    """Return the first of `modules` that contains the dotted `path`, or None."""
    return next((name for name in modules if f"{path}.".startswith(f"{name}.")), None)


class Walk:
    """One pass over a handler's bytecode and all that it references. It collects the HTTP clients in `found`."""

    def __init__(self, *, package: str, attributes: set[str]) -> None:
        self.found = Reach()
        self.named: set[str] = set()  # the attribute names seen in this pass
        self._package = package
        self._attributes = sorted(attributes)
        self._seen: dict[tuple[int, bool], Any] = {}  # keeps the values alive, so that no id is reused
        self._is_after_call = False  # the code here runs only if the call through `work` has succeeded
        self._has_reply = False

    def value(self, value: Any, name: str) -> None:
        """Analyse `value`, which the code knows as `name`, and all that it references."""
        if issubclass(type(value), _DATA) or (id(value), self._is_after_call) in self._seen:
            return
        self._seen[id(value), self._is_after_call] = value
        if issubclass(type(value), LazyObject):  # inspecting it would evaluate it
            self.found.unknown.add(name)
            self.value(vars(value).get("_setupfunc"), name)
            return
        kind = value if isinstance(value, type) else type(value)
        owner = value if inspect.isfunction(value) or inspect.isbuiltin(value) else kind
        path = value.__name__ if inspect.ismodule(value) else f"{owner.__module__}.{owner.__qualname__}"
        if len(self._seen) > _MAX_VALUES:
            self.found.unknown.add("too much code")
        elif issubclass(kind, Model | Manager | QuerySet):
            self._models()
        elif isinstance(value, FunctionType) and self.is_of_project(value):
            self.value((value.__defaults__, value.__kwdefaults__), name)
            self.found.functions.add(value)
            self._code(value.__code__, value)
        elif (parts := self._parts(value, kind)) is not None:
            for part in parts:
                self.value(part, name)
        elif not (issubclass(kind, BaseException | Enum) or _is_builtin(value)):
            self._library(path, name)
            if inspect.isfunction(value):  # a library's decorator may wrap a project function
                self.value(getattr(value, "__wrapped__", None), name)

    def _library(self, path: str, name: str) -> None:
        if system := "an Api" if within(path, _APIS) else within(path, _CLIENTS):
            self.found.systems.add(system)
        if within(path, _HARMLESS):
            return
        if client := within(path, _HTTP):
            self.found.clients.add(client)
            self.found.has_client_before_call |= not self._is_after_call
        else:
            self.found.unknown.add(name)

    def _parts(self, value: Any, kind: type) -> list[Any] | None:
        """Return the values to analyse inside a container, a wrapper or an object of a project's class, else None."""
        if isinstance(value, Mapping | list | tuple | set | frozenset | deque) and not self.is_of_project(kind):
            return [*(value.values() if isinstance(value, Mapping) else value), getattr(value, "default_factory", None)]
        if isinstance(value, functional.cached_property):
            return [vars(value).get("real_func")]
        if isinstance(value, MethodType):
            return [value.__func__, value.__self__]
        if inspect.isbuiltin(value) and isinstance(value.__self__, list | set | dict):
            return [value.__self__]
        if isinstance(value, partial):
            return [value.func, value.args, value.keywords]
        if isinstance(value, property | cached_property | classmethod | staticmethod):
            return [getattr(value, name, None) for name in ("fget", "func", "__func__")]
        if kind is SimpleNamespace or (self.is_of_project(kind) and not issubclass(kind, BaseException)):
            special = [vars(one).get(name) for one in kind.__mro__ if self.is_of_project(one) for name in _SPECIAL]
            named = [inspect.getattr_static(value, name, None) for name in self._attributes]
            bases = [base for base in kind.__mro__[1:] if not self.is_of_project(base)]
            held = list(value.values() if isinstance(value, dict) else value if isinstance(value, tuple | list) else ())
            return [*filter(_is_written, special), *named, *bases, *held]
        if within(kind.__module__, ("fencewatch", "functools")) and hasattr(value, "__wrapped__"):
            return [value.__wrapped__]  # a job that is called as a function, or a cached function
        return None

    def is_of_project(self, defined: Any) -> bool:
        """Return whether a function or class belongs to the project, and not to a library."""
        module = inspect.getmodule(defined)
        file = defined.__code__.co_filename if isinstance(defined, FunctionType) else getattr(module, "__file__", "")
        # A library's wrapper has the `__module__` of the wrapped function, but its own globals.
        home = defined.__globals__.get("__name__") if isinstance(defined, FunctionType) else defined.__module__
        package = str(home).partition(".")[0]
        is_library = not file or file.startswith((*_LIBRARIES, "<frozen"))
        return package != "fencewatch" and (package == self._package or not is_library)

    def _code(self, code: CodeType, function: FunctionType, imported: Mapping[str, Any] | None = None) -> None:
        steps = [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]
        of_module = {**vars(builtins), **function.__globals__}
        variables = {**dict(_cells(function)), **(imported or {}), **dict(self._imports(steps, function))}
        calls = dict(calls_of_work(steps, first=code.co_varnames[: min(code.co_argcount, 1)]))
        of_sdk = given_to_sdk(steps, calls)
        before = self._is_after_call
        for at, step in enumerate(steps):
            name = step.argval
            if at in calls.values():
                self.found.calls_work = self._is_after_call = True
                self._has_reply |= uses_result(steps[at + 1 :])
            elif step.opname == "PUSH_EXC_INFO":  # `except` and `finally` come last, and also run if the call raises
                self._is_after_call = before
            elif at in of_sdk:
                continue
            elif isinstance(name, CodeType):
                if name.co_name != "__annotate__":  # the code for annotations, which a call does not run
                    self._code(name, function, variables)
            elif step.opname in ("LOAD_ATTR", "LOAD_SUPER_ATTR"):
                self.named.add(name)
                self.found.names_key |= name == "identity_key"
                if name in ("client", "async_client") and steps[at - 1].argval == "api":
                    self._library("httpx", name)
            elif step.opname == "LOAD_GLOBAL" and name in of_module:
                self._chain(name, of_module[name], steps[at + 1 :])
            elif step.opcode in _OF_VARIABLES and "LOAD" in step.opname and not is_for_closure(steps[at:]):
                for one in (str(one) for one in names_in(name) if one in variables):
                    self._chain(one, variables[one], steps[at + 1 :])
        self._is_after_call = before  # it is not known whether or when the caller runs this code

    def _imports(self, steps: list[dis.Instruction], function: FunctionType) -> Iterator[tuple[str, Any]]:
        """Yield the name and value of each variable that an import in `steps`, the bytecode of `function`, binds."""
        for variable, module, attribute in imports(steps):
            try:
                found = import_module(module, function.__globals__.get("__package__"))
                if attribute is not None and not hasattr(found, attribute):
                    import_module(f"{found.__name__}.{attribute}")
                yield variable, found if attribute is None else getattr(found, attribute)
            except ImportError:
                self.found.unknown.add(module)

    def _chain(self, name: str, value: Any, following: list[dis.Instruction]) -> None:
        """Analyse `value`, which a handler loads as `name`. Of a module, analyse only the attribute that is read.

        `following` holds the bytecode instructions after the load.
        """
        while following[0].opname == "LOAD_ATTR":  # Django's settings are treated like a module
            attribute, is_ours = following[0].argval, type(value).__module__.startswith("fencewatch.")
            if is_ours and attribute in ("enqueue", "aenqueue"):
                return
            if is_ours and attribute in ("client", "async_client"):
                self._library("httpx", name)
            if not issubclass(type(value), LazySettings | ModuleType):
                break
            is_plain = inspect.ismodule(value) and attribute != "Terminal"
            if is_plain and within(f"{value.__name__}.{attribute}", _HARMLESS):
                return
            name, value, following = f"{name}.{attribute}", getattr(value, attribute, None), following[1:]
        if value is Terminal and following[0].opname not in ("CHECK_EXC_MATCH", "BUILD_TUPLE"):
            self.found.judges_reply |= self._has_reply
        if name in _ANY_CODE:
            self.found.unknown.add(name)
        self.value(value, name)

    def _models(self) -> None:
        """Analyse each method of a Django model or manager whose name the handler uses as an attribute."""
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
    """Return whether a method has a source file, unlike those that `dataclass` generates."""
    return isinstance(member, FunctionType) and not inspect.unwrap(member).__code__.co_filename.startswith("<")


def _cells(function: FunctionType) -> Iterator[tuple[str, Any]]:
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        try:
            yield name, cell.cell_contents
        except ValueError:  # it is not assigned yet
            continue
