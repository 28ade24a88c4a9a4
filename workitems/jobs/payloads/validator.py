"""JSON Schema validation (draft 2020-12) in time linear in the size of the value.

Payloads are untrusted, so none may make validation slow. The exception is a slow `pattern`, which the job's owner
controls.
"""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from typing import Any

import referencing
from jsonschema import Draft202012Validator, FormatChecker
from jsonschema.exceptions import ValidationError
from jsonschema.validators import extend

# Without `regex`, because compiling an untrusted regular expression may take minutes.
FORMATS = FormatChecker(set(Draft202012Validator.FORMAT_CHECKER.checkers) - {"regex"})
TOO_SLOW = {"unevaluatedProperties": "additionalProperties", "unevaluatedItems": "items"}
"""Keywords whose validation takes quadratic time, and their replacements."""


def _unique_items(validator: Any, wanted: bool, value: Any, _: Any) -> Iterator[ValidationError]:
    # The library compares each element with every other one, unless it can sort them.
    if wanted and validator.is_type(value, "array") and len({_text_of(element) for element in value}) < len(value):
        yield ValidationError("has elements that are equal")


def _text_of(value: Any) -> str:
    """Serialise a JSON value so that only equal values match: 1 and 1.0 are equal, 1 and true are not."""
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

_MAX_FAULTS = 1_000  # a payload may have a megabyte of invalid elements
# Keywords on which jsonschema and the faster jsonschema_rs agree. They differ on patterns and formats.
_PLAIN = {
    *("$schema", "$comment", "title", "description", "default", "examples"),
    *("type", "const", "enum", "required"),
    *("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"),
    *("minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties"),
}
EXPECTED_CHARS = 200
_LARGEST_SHOWN_VERSION = 999
# Keywords whose value states what was expected. The values of other keywords are whole schemas.
_SAYS_ITSELF = frozenset(
    re.findall(
        r"\w+",
        "type const enum pattern format minimum maximum exclusiveMinimum exclusiveMaximum multipleOf"
        " minLength maxLength minItems maxItems uniqueItems minProperties maxProperties minContains maxContains",
    )
)
_quick: dict[int, tuple[Mapping[str, Any], Callable[[Any], bool]]] = {}


def broken_rules(value: Any, schema: Mapping[str, Any]) -> list[ValidationError]:
    """Return a value's schema violations, at most 1,000."""
    if surely_follows(value, schema):
        return []
    validator = VALIDATOR(dict(schema), registry=referencing.Registry(), format_checker=FORMATS)
    try:
        return list(islice(validator.iter_errors(value), _MAX_FAULTS))
    except ArithmeticError, RecursionError:
        # A number that is too large to divide, or a pattern or a nesting that the validator cannot follow.
        return [ValidationError("", validator="checkable", validator_value=True, instance=None, schema=True)]


def expected_by(error: ValidationError) -> str:
    """Return the schema's value that a violation refers to, as JSON, or "" if that value is a whole schema."""
    return json.dumps(error.validator_value, default=str)[:EXPECTED_CHARS] if error.validator in _SAYS_ITSELF else ""


def shown_version(value: Mapping[str, Any]) -> int | None:
    """Return a payload's `version` if it is a small integer. Any other value may be sensitive."""
    version = value.get("version")
    return version if type(version) is int and 0 <= version <= _LARGEST_SHOWN_VERSION else None


def surely_follows(value: Any, schema: Mapping[str, Any]) -> bool:
    """Return True if a fast check (jsonschema_rs) shows that `value` fits `schema`. After False, validate it fully."""
    known = _quick.get(id(schema))
    if known is None:
        import jsonschema_rs  # 4 MB, which most dashboards and keepers never need

        is_valid = jsonschema_rs.Draft202012Validator(dict(schema)).is_valid if _is_plain(schema) else _never
        known = _quick[id(schema)] = (schema, is_valid)  # keep the schema alive, so that its id is not reused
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
