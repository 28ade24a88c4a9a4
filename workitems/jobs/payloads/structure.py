"""Previews of a payload's keys, types and lengths, for users who may not see its values."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.jobs.payloads import (
    LIMIT_BYTES,
    Fault,
    JsonSchema,
    Unparseable,
    faults,
    parse,
    version_of,
)
from fencewatch.workitems.jobs.payloads.differences import Comparison, compare, known_keys
from fencewatch.workitems.jobs.payloads.json_errors import Place, ends_early, place_of
from fencewatch.workitems.states import QuarantineReason

DEPTH = 8
MEMBERS = 50  # of each object
ELEMENTS = 3  # of each array, from its start
NODES = 500
REGION = 64  # bytes; coarse, so that a region does not reveal the invalid character

# A part of a structure, as plain JSON: {"type": ..., "length" | "digits" | "count": ..., "members" | "elements": [...],
# "cut": ...}
type Node = Mapping[str, Any]

_MARKS = ((b"\xef\xbb\xbf", "utf-8 with a byte order mark"), (b"\xff\xfe\0\0", "utf-32"), (b"\0\0\xfe\xff", "utf-32"))
_WIDE_MARKS = (b"\xff\xfe", b"\xfe\xff")


@dataclass(frozen=True, kw_only=True, slots=True)
class Preview:
    """The facts about a payload that users may see without revealing its values.

    `reason`: why the payload is invalid now, or None. Its hash is checked separately.
    `region`: the first and last byte offset around a parse error. `place`: the error's line and column.
    `size`: in bytes. Of a payload over LIMIT_BYTES only the start was read, and `is_cut` is true.
    """

    size: int
    is_cut: bool = False
    encoding: str = ""
    reason: QuarantineReason | None = None
    rule: str = ""
    region: tuple[int, int] | None = None
    place: Place | None = None
    version: int | None = None
    faults: tuple[Fault, ...] = ()
    structure: Node | None = None
    ends_early: bool = False
    comparison: Comparison | None = None


def preview(body: bytes | None, schemas: Mapping[int, JsonSchema]) -> Preview:
    """Return a payload's structure and its differences from the nearest of its job type's `schemas`."""
    if body is None:
        return Preview(size=0, reason=QuarantineReason.PAYLOAD_MISSING, rule="exists")
    encoding = encoding_of(body)
    if len(body) > LIMIT_BYTES:
        return Preview(size=len(body), is_cut=True, encoding=encoding, reason=QuarantineReason.UNPARSEABLE, rule="size")
    try:
        value = parse(body)
    except Unparseable as refused:
        return Preview(
            size=len(body),
            encoding=encoding,
            reason=QuarantineReason.UNPARSEABLE,
            rule=refused.rule,
            region=region_of(refused.offset, len(body)),
            place=place_of(body, refused),
            ends_early=refused.rule == "json" and ends_early(body),
        )
    version = version_of(value, schemas) if isinstance(value, dict) else None
    found = () if version is None else faults(value, schemas[version])
    reason, rule = _why_not(value, version, found)
    return Preview(
        size=len(body),
        encoding=encoding,
        reason=reason,
        rule=rule,
        version=version,
        faults=found,
        structure=structure(value, {"required": ["version"]}, *schemas.values()),
        comparison=compare(value, schemas) if isinstance(value, dict) else None,
    )


def structure(value: Any, *schemas: JsonSchema) -> Node:
    """Describe a JSON value by its types, lengths and keys. A key that no schema declares shows only its length.

    The result has at most DEPTH levels, MEMBERS per object, ELEMENTS per array and NODES in total. A truncated object
    or array has a `cut` entry that says what was omitted.
    """
    return _Walk(known_keys(schemas)).node(value, depth=1)


def encoding_of(body: bytes) -> str:
    """Guess a payload's encoding as a debugging hint for its producer. Parsing always uses UTF-8."""
    for mark, name in _MARKS:
        if body.startswith(mark):
            return name
    if body.startswith(_WIDE_MARKS):
        return "utf-16"
    head = body[:4_096]
    zeros = head.count(0)
    if zeros and len(head) > 3:
        if zeros * 10 >= len(head) * 7:
            return "utf-32"
        return "utf-16" if zeros * 10 >= len(head) * 4 else "binary"
    try:
        body.decode("utf-8")
    except UnicodeDecodeError as error:
        cut_at_the_end = error.reason == "unexpected end of data"
        if cut_at_the_end:
            return "utf-8, cut inside a character"
        control = sum(byte < 32 and byte not in b"\t\n\r" for byte in head)
        return "binary" if control * 20 > len(head) else "a single-byte encoding, such as latin-1"
    return "utf-8"


def _why_not(value: Any, version: int | None, found: tuple[Fault, ...]) -> tuple[QuarantineReason | None, str]:
    if not isinstance(value, dict):
        return QuarantineReason.UNPARSEABLE, "object"
    if version is None:
        return QuarantineReason.UNKNOWN_VERSION, "known"
    return (QuarantineReason.SCHEMA_INVALID, found[0].rule) if found else (None, "")


def region_of(offset: int | None, size: int) -> tuple[int, int] | None:
    """Return the first and last offset of the REGION-byte block that holds a payload's parse error at `offset`.

    The block locates the error only roughly. `size` is the payload's length in bytes.
    """
    if offset is None or not size:
        return None
    first = min(offset, size - 1) // REGION * REGION
    return first, min(first + REGION, size) - 1


class _Walk:
    """One traversal of a JSON value that describes its structure, visiting at most NODES nodes."""

    def __init__(self, keys: frozenset[str]) -> None:
        self._keys = keys
        self._left = NODES

    def node(self, value: Any, *, depth: int) -> Node:
        self._left -= 1
        match value:
            case None:
                return {"type": "null"}
            case bool():
                return {"type": "boolean"}
            case int():
                return {"type": "integer", "digits": len(str(abs(value)))}
            case float():
                return {"type": "number", "digits": sum(sign.isdigit() for sign in repr(value).partition("e")[0])}
            case str():
                return {"type": "string", "length": len(value)}
            case dict():
                return self._object(value, depth)
            case _:
                return self._array(value, depth)

    def _object(self, value: dict[str, Any], depth: int) -> Node:
        members = []
        if depth < DEPTH:
            for key, member in list(value.items())[:MEMBERS]:
                if not self._left:
                    break
                is_declared = key in self._keys
                shown = key if is_declared else f"undeclared key of {len(key):,} characters"
                members.append({"key": shown, "declared": is_declared, "value": self.node(member, depth=depth + 1)})
        return {"type": "object", "count": len(value), "members": members, **self._cut(value, members, depth)}

    def _array(self, value: list[Any], depth: int) -> Node:
        elements = []
        if depth < DEPTH:
            for element in value[:ELEMENTS]:
                if not self._left:
                    break
                elements.append(self.node(element, depth=depth + 1))
        return {"type": "array", "count": len(value), "elements": elements, **self._cut(value, elements, depth)}

    def _cut(self, whole: Any, shown: list[Any], depth: int) -> Mapping[str, str]:
        missing = len(whole) - len(shown)
        if not missing:
            return {}
        why = "too deep" if depth >= DEPTH else "too many"
        return {"cut": f"{missing:,} of {len(whole):,} not shown: {why}"}
