"""Job arguments that JSON lacks: UUID, Decimal, date and aware datetime, converted by the function's annotations.

A payload holds them as plain strings, so a caller may switch from `str(pk)` to `pk` and still get a replay.
"""

import decimal
import inspect
import sys
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial
from types import UnionType
from typing import Annotated, Any, ForwardRef, NewType, TypeAliasType, Union, get_args, get_origin
from uuid import UUID

from fencewatch.workitems.errors import BadItem
from fencewatch.workitems.jobs import signatures

TYPES = (UUID, datetime, date, Decimal)  # a datetime is also a date, so it comes first
# For annotations whose names are imported only under TYPE_CHECKING.
_NAMES = {"uuid": uuid, "decimal": decimal, **{kind.__name__: kind for kind in (*TYPES, Sequence, Mapping)}}
_DEPTH = 16  # ends recursive type aliases
_OTHERS = "**"
_known: dict[int, _Reading] = {}


@dataclass(slots=True)
class _Shape:
    """The part of an annotation that matters here. `kinds` lists the TYPES, and `str`, that a value may have."""

    kinds: tuple[type, ...] = ()
    items: _Shape | None = None  # of a list
    values: _Shape | None = None  # of a dict

    @property
    def converts(self) -> bool:
        return bool(set(self.kinds) - {str} or self.items or self.values)


@dataclass(frozen=True, slots=True)
class _Reading:
    """The shapes of a function's parameters, as read when its module had `name_count` names."""

    function: object  # kept alive, so that its id is not reused
    names: dict[str, Any]
    name_count: int
    shapes: dict[str, _Shape]


def to_json(function: Callable[..., Any], arguments: Mapping[str, Any], *, job: str) -> Mapping[str, Any]:
    """Return the arguments of `function` with each annotated UUID, Decimal, date and datetime as a string.

    Raises: BadItem for such a value that would not arrive as it is.
    """
    shapes = _shapes(function)
    if not shapes:
        return arguments
    converted = {}
    for name, value in arguments.items():
        try:
            converted[name] = _encode(value, shapes.get(name, shapes.get(_OTHERS)))
        except ValueError as error:
            raise BadItem(f"the argument {name} of {job} cannot be sent: {error}") from None
    return converted


def from_json(function: Callable[..., Any], arguments: dict[str, Any]) -> dict[str, Any]:
    """Return a payload's arguments with the types that `function` annotates. A value that does not parse stays."""
    shapes = _shapes(function)
    if not shapes:
        return arguments
    return {name: _decode(value, shapes.get(name, shapes.get(_OTHERS))) for name, value in arguments.items()}


def other_texts(function: Callable[..., Any], payload: Mapping[str, Any]) -> Iterator[str]:
    """Yield the ways in which an error may quote a payload's typed values, other than their strings in the payload."""
    values = [*from_json(function, dict(payload)).values()] if _shapes(function) else []
    while values:
        value = values.pop()
        if isinstance(value, list | dict):
            values.extend(value.values() if isinstance(value, dict) else value)
        elif isinstance(value, UUID):
            yield value.hex
        elif isinstance(value, date):
            yield from (str(value), repr(value).partition("(")[2].partition(", tzinfo")[0].rstrip(")"))


def _encode(value: Any, shape: _Shape | None) -> Any:
    if shape is None:
        return value
    if shape.items and isinstance(value, list | tuple):
        return [_encode(item, shape.items) for item in value]
    if shape.values and isinstance(value, dict):
        return {key: _encode(item, shape.values) for key, item in value.items()}
    kind = next((kind for kind in TYPES if isinstance(value, kind)), None)
    if kind not in shape.kinds:
        return value
    if isinstance(value, datetime) and value.utcoffset() is None:
        raise ValueError("it is a datetime without a time zone. Use django.utils.timezone.now() or make_aware().")
    if isinstance(value, Decimal) and not value.is_finite():
        raise ValueError("it is a Decimal that is no finite number.")
    if str in shape.kinds:
        raise ValueError(
            f"its annotation also allows str, so a {kind.__name__} would arrive as text. Keep one of them."
        )
    try:
        # In UTC, so that one moment is one payload, whatever the caller's time zone.
        return value.astimezone(UTC).isoformat() if isinstance(value, datetime) else str(value)
    except OverflowError:
        raise ValueError("it is a datetime outside the years 1 to 9999 in UTC.") from None


def _decode(value: Any, shape: _Shape | None) -> Any:
    if shape is None:
        return value
    if shape.items and isinstance(value, list):
        return [_decode(item, shape.items) for item in value]
    if shape.values and isinstance(value, dict):
        return {key: _decode(item, shape.values) for key, item in value.items()}
    if not isinstance(value, str) or str in shape.kinds:
        return value
    parsed = [found for kind in shape.kinds if (found := _parse(value, kind)) is not None]
    # In a union, the Decimal 20260301 would also parse as a date. Only one type writes it the same way.
    return next((found for found in parsed if str(found) == value), parsed[0] if parsed else value)


def _parse(text: str, kind: type) -> object:
    with suppress(ValueError, ArithmeticError):
        if issubclass(kind, datetime):
            moment = datetime.fromisoformat(text)
            return None if moment.tzinfo is None else moment
        if kind is Decimal:
            return number if (number := Decimal(text)).is_finite() else None
        return date.fromisoformat(text) if issubclass(kind, date) else UUID(text)
    return None


def _shapes(function: Callable[..., Any]) -> dict[str, _Shape]:
    known = _known.get(id(function))  # by identity, because a callable object need not be hashable
    # A periodic job is read while its module is imported, and may name a type that is defined further down.
    if known is None or len(known.names) != known.name_count:
        names = _names_of_module(function)
        known = _known[id(function)] = _Reading(function, names, len(names), _read_shapes(function, _NAMES | names))
    return known.shapes


def _names_of_module(function: Callable[..., Any]) -> dict[str, Any]:
    inner = inspect.unwrap(function)
    while isinstance(inner, partial):
        inner = inspect.unwrap(inner.func)
    module = sys.modules.get(getattr(inner, "__module__", ""))
    return vars(module) if module else {}


def _read_shapes(function: Callable[..., Any], names: dict[str, Any]) -> dict[str, _Shape]:
    """Return the shape of each parameter by name, or nothing if no annotation names one of TYPES."""
    shapes = {
        _OTHERS if parameter.kind == parameter.VAR_KEYWORD else name: _shape(parameter.annotation, names, _DEPTH)
        for name, parameter in signatures.signature(function).parameters.items()
    }
    return shapes if any(shape.converts for shape in shapes.values()) else {}


def _shape(annotation: Any, names: dict[str, Any], depth: int) -> _Shape:
    origin, parts = get_origin(annotation), get_args(annotation)

    def inner(part: Any) -> _Shape:
        return _shape(part, names, depth - 1)

    if depth == 0:
        return _Shape()
    if isinstance(annotation, str | ForwardRef):
        source = annotation if isinstance(annotation, str) else annotation.__forward_arg__
        try:  # as typing.get_type_hints does, which fails for all parameters if one name is unknown
            return inner(eval(source, names))  # noqa: S307
        except Exception:  # noqa: BLE001 - an annotation may be any text
            return _Shape()
    if isinstance(annotation, NewType):
        return inner(annotation.__supertype__)
    if isinstance(annotation, TypeAliasType):
        with suppress(Exception):  # its value is evaluated only now, and may have an unknown name
            return inner(annotation.__value__)
    if origin is Annotated:
        return inner(parts[0])
    if origin in (Union, UnionType):
        options = [inner(part) for part in parts]
        return _Shape(
            kinds=tuple(kind for option in options for kind in option.kinds),
            items=next((option.items for option in options if option.items), None),
            values=next((option.values for option in options if option.values), None),
        )
    if origin in (list, Sequence) and parts and (items := inner(parts[0])).converts:
        return _Shape(items=items)
    if origin in (dict, Mapping) and len(parts) == 2 and (values := inner(parts[1])).converts:
        return _Shape(values=values)
    return _Shape(kinds=tuple(kind for kind in (*TYPES, str) if _is_same_class(annotation, kind)))


def _is_same_class(annotation: Any, kind: type) -> bool:
    """Compare classes without `is`: in tests, freezegun replaces `date` and `datetime` with classes that pass for them."""
    return isinstance(annotation, type) and issubclass(annotation, kind) and issubclass(kind, annotation)
