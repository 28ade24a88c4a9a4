"""The Python API: signatures and docstrings of the public modules."""

import ast
import enum
import inspect
import re
import textwrap
from collections.abc import Iterator
from importlib import import_module
from typing import Any

from tests.docs.reference import summary, table

JOBS = "fencewatch.workitems.jobs"
TARGETS = ("same_database", "conditional_store", "idempotent_api", "plain_external", "celery_task", "sent_once")
MODULES = (
    *("fencewatch", "fencewatch.providers", "fencewatch.tasks", "fencewatch.testing", "fencewatch.middleware"),
    *(f"{JOBS}.{name}" for name in ("backfill", "payloads", "stores", "s3_payloads")),
    *(f"{JOBS}.targets.{name}" for name in TARGETS),
    *(f"{JOBS}.tasks", "fencewatch.workitems.protocol"),
)
WIDTH = 110


def markdown() -> str:
    seen: list[Any] = []
    parts = []
    for path in MODULES:
        module = import_module(path)
        parts += [f"## `{path}`", summary(module)]
        for name, value in _public(module):
            if value not in seen:  # a name that several modules offer is described at the first one
                seen.append(value)
                parts += _described(name, value)
    return "\n\n".join(part for part in parts if part) + "\n"


def _public(module: Any) -> list[tuple[str, Any]]:
    own = [name for name, value in vars(module).items() if getattr(value, "__module__", "") == module.__name__]
    found = [(name, getattr(module, name)) for name in getattr(module, "__all__", own) if not name.startswith("_")]
    code = [(name, value) for name, value in found if inspect.isclass(value) or _is_function(value)]
    return sorted(code, key=lambda pair: (pair[0].lower(), pair[0]))


def _is_function(value: Any) -> bool:
    return inspect.isfunction(inspect.unwrap(value))


def _described(name: str, value: Any) -> Iterator[str]:
    yield f"### `{name}`"
    if not inspect.isclass(value):
        yield from (_code(_signature(name, value)), _text(value))
        return
    constructor = value.__init__
    if _is_function(constructor) and inspect.unwrap(constructor).__code__.co_filename.endswith(".py"):
        yield _code(_signature(name, constructor)) if _is_ours(constructor) else ""
    yield _text(value)
    if issubclass(value, enum.Enum):
        yield table(("member", "value"), ((f"`{member.name}`", f"`{member.value}`") for member in value))
    elif fields := _fields(value):
        yield _code("\n".join(fields))
    for member, function in _methods(value):
        signature = _signature(f"{name}.{member}", getattr(function, "fget", function))
        yield f"#### `{name}.{member}`"
        yield "" if isinstance(function, property) else _code(signature)
        yield _text(function)


def _is_ours(value: Any) -> bool:
    return str(value.__module__).startswith("fencewatch")


def _definition(value: Any) -> Any:
    """The source is used, since `inspect.signature` prints annotations differently in each version of Python."""
    return ast.parse(textwrap.dedent(inspect.getsource(value))).body[0]


def _signature(name: str, function: Any) -> str:
    node = _definition(function)
    if node.args.args and node.args.args[0].arg in ("self", "cls"):
        del node.args.args[0]
    elif node.args.posonlyargs and node.args.posonlyargs[0].arg == "self":
        del node.args.posonlyargs[0]
    start = f"async {name}" if isinstance(node, ast.AsyncFunctionDef) else name
    result = f" -> {ast.unparse(node.returns)}" if node.returns and node.name != "__init__" else ""
    parameters = re.sub(r"(?<=[\w\]])=(?!=)", " = ", ast.unparse(node.args))
    if len(start + parameters + result) <= WIDTH:
        return f"{start}({parameters}){result}"
    each = re.split(r", (?=\*|/|\w+: )", parameters)
    return f"{start}(\n" + "".join(f"    {parameter},\n" for parameter in each) + f"){result}"


def _fields(of_class: type) -> list[str]:
    """The annotated attributes as the source has them, with their comments."""
    lines = textwrap.dedent(inspect.getsource(of_class)).splitlines()
    return [
        textwrap.dedent("\n".join(lines[node.lineno - 1 : node.end_lineno]))
        for node in _definition(of_class).body
        if isinstance(node, ast.AnnAssign) and not ast.unparse(node.target).startswith("_")
    ]


def _methods(of_class: type) -> list[tuple[str, Any]]:
    """The documented methods and properties, with those of base classes that have no section of their own."""
    offered = [value for path in MODULES for _, value in _public(import_module(path))]
    classes = [base for base in of_class.__mro__ if base is of_class or (_is_ours(base) and base not in offered)]
    members = {name: getattr(one, "__func__", one) for base in reversed(classes) for name, one in vars(base).items()}
    return [
        (name, member)
        for name, member in sorted(members.items())
        if not name.startswith("_") and (isinstance(member, property) or _is_function(member)) and member.__doc__
    ]


def _code(text: str) -> str:
    return f"```python\n{text}\n```"


def _text(documented: Any) -> str:
    return inspect.getdoc(documented) or ""
