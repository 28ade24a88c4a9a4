"""Helpers that keep identifiers and payload values out of outcome codes, quarantine reasons and logs."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from fencewatch.workitems.errors import InDoubt, InputRefused
from fencewatch.workitems.jobs import payloads
from fencewatch.workitems.jobs.payloads import JsonSchema
from fencewatch.workitems.states import QuarantineReason

_KIND = re.compile(r"[^A-Za-z0-9_.:-]")
_CODE = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.:-]{0,99}")


def is_code(code: object) -> bool:
    """Return whether this is a valid outcome code: 1 to 100 characters of A-Z, a-z, 0-9 and _.:-"""
    return isinstance(code, str) and _CODE.fullmatch(code) is not None


def kind_of(error: BaseException) -> str:
    """Return an exception's kind for use in an outcome code: its class name, never its message."""
    kind: object = error.kind if isinstance(error, InDoubt) else type(error).__name__
    return _KIND.sub("_", kind if isinstance(kind, str) else type(kind).__name__)[:80]


def refusal_of(
    refused: InputRefused, payload: dict[str, Any], schemas: Mapping[int, JsonSchema]
) -> payloads.NotUnderstood:
    """Convert a handler's InputRefused into a quarantine reason, masking anything that could be payload data."""
    version = payloads.version_of(payload, schemas)
    rule = refused.rule if is_code(refused.rule) else "unnamed"
    path = payloads.masked(str(refused.path), payload, {} if version is None else schemas[version])
    return payloads.NotUnderstood(QuarantineReason.HANDLER_REFUSED, {"path": path, "rule": rule})


def secrets_in(payload: Mapping[str, Any], schemas: Mapping[int, JsonSchema]) -> Iterator[str]:
    """Yield the strings to mask in logs: a payload's values, and the keys that no schema declares."""
    keys, values = payloads.declared(schemas), [payload]
    while values:
        value: Any = values.pop()
        if isinstance(value, Mapping):
            yield from (key for key in value if key not in keys)
            values.extend(value.values())
        elif isinstance(value, list):
            values.extend(value)
        elif value is not None and not isinstance(value, bool):
            yield str(value)
