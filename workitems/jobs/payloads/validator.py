"""Validator: it checks values by JSON Schema (draft 2020-12). Its time grows in proportion to the size of the value.

This matters because anybody may send a value. A slow `pattern` stays slow, but the owner of the job type wrote it.
"""

import json
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from typing import Any

import jsonschema_rs
import referencing
from jsonschema import Draft202012Validator, FormatChecker
from jsonschema.exceptions import ValidationError
from jsonschema.validators import extend

FORMATS = FormatChecker(
    set(Draft202012Validator.FORMAT_CHECKER.checkers) - {"regex"}
)  # compiling a regex may take minutes
TOO_SLOW = {"unevaluatedProperties": "additionalProperties", "unevaluatedItems": "items"}
"""Rules that compare every part of a value with every other, and what to write instead."""


def _unique_items(validator: Any, wanted: bool, value: Any, _: Any) -> Iterator[ValidationError]:
    # The library compares each element with every other one, unless it can sort them.
    if wanted and validator.is_type(value, "array") and len({_text_of(element) for element in value}) < len(value):
        yield ValidationError("has elements that are equal")


def _text_of(value: Any) -> str:
    """A text that only equal JSON values share: 1 and 1.0 are equal, 1 and true are not."""
    match value:
        case dict():
            return f"{{{','.join(f'{json.dumps(key)}:{_text_of(value[key])}' for key in sorted(value))}}}"
        case list():
            return f"[{','.join(map(_text_of, value))}]"
        case float() if value.is_integer():
            return str(int(value))
        case _:
            return json.dumps(value)


VALIDATOR = extend(Draft202012Validator, {"uniqueItems": _unique_items})  # type: ignore[no-untyped-call]

_MAX_FAULTS = 1_000  # enough: a payload may have a megabyte of wrong elements
# Rules that both libraries understand alike. Patterns and formats are not among them.
_PLAIN = frozenset(
    [
        "$schema",
        "$comment",
        "title",
        "description",
        "default",
        "examples",
        "type",
        "const",
        "enum",
        "required",
        "minimum",
        "maximum",
        "exclusiveMinimum",
        "exclusiveMaximum",
        "minLength",
        "maxLength",
        "minItems",
        "maxItems",
        "minProperties",
        "maxProperties",
    ]
)
_quick: dict[int, tuple[Mapping[str, Any], Callable[[Any], bool]]] = {}


def broken_rules(value: Any, schema: Mapping[str, Any]) -> list[ValidationError]:
    """The rules of a schema that a value breaks."""
    if _surely_follows(value, schema):
        return []
    validator = VALIDATOR(dict(schema), registry=referencing.Registry(), format_checker=FORMATS)
    try:
        return list(islice(validator.iter_errors(value), _MAX_FAULTS))
    except (ArithmeticError, RecursionError):
        # A number that is too large to divide, or a pattern or a nesting that the validator cannot follow.
        return [ValidationError("", validator="checkable", validator_value=True, instance=None, schema=True)]


def _surely_follows(value: Any, schema: Mapping[str, Any]) -> bool:
    """Whether a quick look says that a value follows its schema. If it does not, VALIDATOR decides, and says why."""
    known = _quick.get(id(schema))
    if known is None:
        looks = jsonschema_rs.Draft202012Validator(dict(schema)).is_valid if _is_plain(schema) else _never
        known = _quick[id(schema)] = (schema, looks)  # it holds the schema, so that no other gets its id
    return known[1](value)


def _never(_: Any) -> bool:
    return False


def _is_plain(schema: Any) -> bool:
    if not isinstance(schema, Mapping):
        return isinstance(schema, bool)
    return all(
        name in _PLAIN
        or (name in ("items", "additionalProperties") and _is_plain(rule))
        or (name == "properties" and all(_is_plain(part) for part in rule.values()))
        for name, rule in schema.items()
    )
