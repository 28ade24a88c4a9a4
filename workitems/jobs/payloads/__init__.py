"""Strict parsing, validation and canonical encoding of payloads.

A worker runs a payload only if it is fully valid; start with `check`. `jobs/stores.py` stores the bytes.
"""

import hashlib
import hmac
import json
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, NoReturn

import rfc8785
from jsonschema.exceptions import ValidationError, best_match

from fencewatch.workitems.errors import BadItem
from fencewatch.workitems.jobs.payloads.validator import (
    EXPECTED_CHARS,
    broken_rules,
    expected_by,
    shown_version,
    surely_follows,
)
from fencewatch.workitems.states import QuarantineReason

type JsonSchema = Mapping[str, Any]

LIMIT_BYTES = 1_048_576
LIMIT_DEPTH = 64
LIMIT_FAULTS = 20

_BOM = b"\xef\xbb\xbf"
# Matches once per bracket, skipping whole strings so that brackets in them do not count. It never backtracks, so no
# input makes it slow.
_NESTING = re.compile(rb'(?:[^"\[\]{}]++|"(?:[^"\\]++|\\.)*+"?)*+([\[\]{}]|\Z)', re.DOTALL)
_SURROGATE = re.compile(rb"\\u[dD][89a-fA-F]")
_TOO_LARGE = "holds a whole number beyond 2^53 - 1, which not every reader keeps; send it as text"
_SAFE = 2**53 - 1  # the largest integer that every JSON parser keeps exact
_EXACT_DIGITS = 800  # a double has at most 767 significant decimal digits
_WANTED_CHARS = 80  # limit for the schema's value in an item's stored violation


@dataclass(frozen=True, slots=True)
class NotUnderstood:
    """The reason for refusing a payload, with the broken rule and its path. It holds no payload value."""

    reason: QuarantineReason
    detail: Mapping[str, Any]


@dataclass(frozen=True, kw_only=True, slots=True, order=True)
class Fault:
    """One way in which a payload violates its schema."""

    path: str  # with `*` for each key that the schema does not declare
    rule: str
    detail: str = ""  # the expected value, from the schema and never the payload; empty if `rule` says enough


class Unparseable(ValueError):
    """A payload is not strict JSON. `rule` names the broken rule, and `offset` the first invalid byte, if known."""

    def __init__(self, rule: str, offset: int | None = None) -> None:
        super().__init__(rule)
        self.rule = rule
        self.offset = offset


def check(
    *, body: bytes | None, payload_hash: bytes, schemas: Mapping[int, JsonSchema]
) -> Mapping[str, Any] | NotUnderstood:
    """Verify and parse a payload. Return its value, or a `NotUnderstood` that says why it is refused.

    The bytes must hash to `payload_hash` and be strict JSON: UTF-8 without a byte order mark, no duplicate keys, no
    NaN, at most 1 MiB and 64 levels deep. The value must be an object whose integer `version` is a key of `schemas`,
    and must satisfy that schema.
    """
    if body is None:
        return NotUnderstood(QuarantineReason.PAYLOAD_MISSING, {"rule": "exists"})
    if len(body) > LIMIT_BYTES:
        return NotUnderstood(QuarantineReason.UNPARSEABLE, {"rule": "size"})
    if not hmac.compare_digest(hashlib.sha256(body).digest(), payload_hash):
        return NotUnderstood(QuarantineReason.HASH_MISMATCH, {"rule": "sha256"})
    try:
        value = parse(body)
    except Unparseable as refused:
        return NotUnderstood(QuarantineReason.UNPARSEABLE, {"rule": refused.rule})
    if not isinstance(value, dict):
        return NotUnderstood(QuarantineReason.UNPARSEABLE, {"rule": "object"})
    version = version_of(value, schemas)
    if version is None:
        detail = {"path": "/version", "rule": "known", "known": sorted(schemas), **_found_version(value)}
        return NotUnderstood(QuarantineReason.UNKNOWN_VERSION, detail)
    if surely_follows(value, schemas[version]):
        return value
    fault = _schema_fault(value, schemas[version])
    if fault is not None:
        return NotUnderstood(QuarantineReason.SCHEMA_INVALID, {**fault, "version": version})
    return value


def version_of(value: Mapping[str, Any], schemas: Mapping[int, JsonSchema]) -> int | None:
    """Return the payload's `version` if it is an integer that `schemas` has, otherwise None."""
    version = value.get("version")
    return version if isinstance(version, int) and not isinstance(version, bool) and version in schemas else None


def _found_version(value: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return `{"found": version}` for an error report if the payload's version is a small integer, or else `{}`."""
    version = shown_version(value)
    return {} if version is None else {"found": version}


def parse(body: bytes) -> Any:
    """Parse strict JSON: RFC 8259, with unique keys and no lone surrogates as in I-JSON (RFC 7493).

    Integers stay exact, however large. Numbers with a fraction or exponent become doubles, and are refused if the
    double does not round-trip to the written digits.

    Raises: Unparseable, whose message is the name of the broken rule.
    """
    if body.startswith(_BOM):
        raise Unparseable("no_byte_order_mark", 0)
    if _too_deep(body):
        raise Unparseable("depth")
    try:
        text = body.decode("utf-8")
    except UnicodeDecodeError as error:
        raise Unparseable("utf8", error.start) from None
    try:
        value = _decode(text)
    except Unparseable:
        raise
    except json.JSONDecodeError as error:
        raise Unparseable("json", len(text[: error.pos].encode())) from None
    except ValueError, RecursionError:  # also raised for a number with thousands of digits
        raise Unparseable("json") from None
    if "\\" in text and _SURROGATE.search(body):
        _refuse_half_pairs(value)
    return value


def _decode(text: str) -> Any:
    if text[:1] == "{" and text[-1] == "}":  # there is no white space to skip, which takes a third of the time
        value, end = _STRICT.raw_decode(text)
        if end == len(text):
            return value
    return _STRICT.decode(text)


def canonical(value: Any) -> bytes:
    """Encode a JSON value canonically (RFC 8785), so that equal values have the same bytes and hash in every language.

    Raises: BadItem for integers beyond ±(2^53 - 1), even as floats; NaN and infinities; lone surrogates; non-string
    keys; non-JSON types; and bodies beyond LIMIT_DEPTH or LIMIT_BYTES. The message quotes no value.
    """
    try:
        body = rfc8785.dumps(value)
        json.loads(body, parse_int=_safe)  # floats from 2^53 to 1e21 are written as whole numbers
    except rfc8785.IntegerDomainError:
        raise BadItem(f"the payload {_TOO_LARGE}.") from None
    except rfc8785.FloatDomainError:
        raise BadItem(
            "the payload holds NaN or an infinity, which JSON does not allow; leave the member out."
        ) from None
    except RecursionError:
        raise BadItem(f"the payload is nested deeper than {LIMIT_DEPTH} levels; flatten it.") from None
    except (ValueError, TypeError, AttributeError) as error:
        raise BadItem(f"the payload {_why_not_canonical(error)}.") from None
    if len(body) > LIMIT_BYTES:
        raise BadItem(f"the payload has {len(body):,} bytes; the limit is {LIMIT_BYTES:,}.")
    if _too_deep(body):
        raise BadItem(f"the payload is nested deeper than {LIMIT_DEPTH} levels; flatten it.")
    return body


def _safe(text: str) -> int:
    number = int(text)
    if abs(number) > _SAFE:
        raise rfc8785.IntegerDomainError(number)
    return number


def _why_not_canonical(error: Exception) -> str:
    message = str(error) if isinstance(error, rfc8785.CanonicalizationError) else ""
    if "keys" in message:
        return "has a key that is not text; make it a string"
    if isinstance(error, UnicodeEncodeError) or "UTF-8" in message:
        return "holds half of a surrogate pair, which is not text; fix it at the producer"
    if "unsupported" in message:
        return "holds a value that JSON cannot represent; make it text or a number"
    return _TOO_LARGE


def _too_deep(body: bytes) -> bool:
    """Return whether the brackets in the JSON bytes `body` nest deeper than LIMIT_DEPTH, stopping once they do."""
    if body.count(b"[") + body.count(b"{") <= LIMIT_DEPTH:
        return False
    depth = 0
    for match in _NESTING.finditer(body):
        match match[1]:
            case b"[" | b"{":
                depth += 1
                if depth > LIMIT_DEPTH:
                    return True
            case b"]" | b"}":
                depth -= 1
    return False


def _unique(pairs: Sequence[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise Unparseable("unique_keys")
    return members


def _no_constant(_: str) -> NoReturn:
    raise Unparseable("finite_numbers")


def _exact(text: str) -> float:
    """Parse a JSON number as a float. Raise Unparseable if the float does not convert back to the same digits."""
    number = float(text)
    if repr(number) == text:
        return number
    if not math.isfinite(number):
        raise Unparseable("finite_numbers")
    if number == 0:
        if text.lower().partition("e")[0].strip("-0."):
            raise Unparseable("exact_numbers")
        return number
    written = Decimal(text)
    digits = min(len(written.as_tuple().digits), _EXACT_DIGITS)
    if written not in (Decimal(repr(number)), Decimal(f"{number:.{digits - 1}e}")):
        raise Unparseable("exact_numbers")
    return number


def _refuse_half_pairs(value: Any) -> None:
    try:
        json.dumps(value, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        raise Unparseable("whole_surrogate_pairs") from None


_STRICT = json.JSONDecoder(object_pairs_hook=_unique, parse_constant=_no_constant, parse_float=_exact)


def faults(value: Any, schema: JsonSchema) -> tuple[Fault, ...]:
    """Return a value's schema violations in a stable order, at most LIMIT_FAULTS."""
    keys = declared(schema)
    found = {_fault(error, keys) for error in broken_rules(value, schema)}
    return tuple(sorted(found)[:LIMIT_FAULTS])


def _schema_fault(value: Mapping[str, Any], schema: JsonSchema) -> Mapping[str, Any] | None:
    """Return the most relevant schema violation and the count of the others, or None if the value is valid."""
    broken = broken_rules(value, schema)
    if not broken:
        return None
    first = best_match(iter(broken))
    keys = declared(schema)
    detail = {"path": _path(first, keys), "rule": _rule(first)}
    wanted = _fault(first, keys).detail
    if 0 < len(wanted) <= _WANTED_CHARS:
        detail["wanted"] = wanted.strip('"') if detail["rule"] == "type" else wanted
    more = len({_fault(error, keys) for error in broken}) - 1
    return {**detail, "more": more} if more else detail


def _fault(error: ValidationError, keys: AbstractSet[str]) -> Fault:
    rule = _rule(error)
    detail = expected_by(error)
    if rule == "required":
        listed: Any = error.validator_value
        names = [name for name in listed if error.message.startswith(f"{name!r} is a required")]
        detail = ", ".join(json.dumps(name) for name in names)
    return Fault(path=_path(error, keys), rule=rule, detail=detail[:EXPECTED_CHARS])


def _rule(error: ValidationError) -> str:
    return str(error.validator or "false")  # the schema `false` forbids every value


def _path(error: ValidationError, keys: AbstractSet[str]) -> str:
    """Return the JSON pointer of a schema violation, with `*` for undeclared keys, which may be sensitive."""
    return "/" + "/".join(_step(step, keys) for step in error.absolute_path)


def _step(step: str | int, keys: AbstractSet[str]) -> str:
    if isinstance(step, int):
        return str(step)
    return step.replace("~", "~0").replace("/", "~1") if step in keys else "*"


def masked(pointer: str, value: Any, schema: JsonSchema) -> str:
    """Return a JSON pointer (RFC 6901) into `value`, with `*` for each key that `schema` omits. Array indexes stay."""
    keys, shown = declared(schema), []
    for step in pointer.removeprefix("/").split("/") if pointer else []:
        name = step.replace("~1", "/").replace("~0", "~")
        if isinstance(value, list) and name.isascii() and name.isdigit() and len(name) < 8:
            place = int(name)
            shown.append(str(place))
            value = value[place] if place < len(value) else None
        else:
            shown.append(_step(name, keys))
            value = value.get(name) if isinstance(value, dict) else None
    return "/" + "/".join(shown)


def declared(schema: Any) -> frozenset[str]:
    """Return every key that a schema declares under `properties`, at any depth."""
    return frozenset(_declared(schema))


def _declared(schema: Any) -> Iterator[str]:
    if isinstance(schema, Mapping):
        properties = schema.get("properties")
        if isinstance(properties, Mapping):
            yield from (str(name) for name in properties)
        for part in schema.values():
            yield from _declared(part)
    elif isinstance(schema, list | tuple):
        for part in schema:
            yield from _declared(part)
