"""Human-readable explanations of invalid payloads, shared by the dashboard and the commands."""

import json
import re
from typing import Any

from fencewatch.workitems.states import QuarantineReason
from fencewatch.workitems.text.error_kinds import NO_CODE

JSON_TYPES = ("object", "array", "string", "number", "integer", "boolean", "null")

_REASONS: dict[str, str] = {
    QuarantineReason.HASH_MISMATCH: "Payload differs from the enqueued one",
    QuarantineReason.UNPARSEABLE: "Payload cannot be read",
    QuarantineReason.UNKNOWN_VERSION: "Unsupported version",
    QuarantineReason.UNKNOWN_JOB_TYPE: "Unknown job type",
    QuarantineReason.SCHEMA_INVALID: "Payload breaks its schema",
    QuarantineReason.PAYLOAD_MISSING: "Payload missing",
    QuarantineReason.HANDLER_REFUSED: "Handler refused the payload",
    # for intake messages that name no operation
    "tenant_id": "Tenant missing or unknown",
    "other_tenant": "Sender may not use this tenant",
    "other_job_type": "Sender may not use this job type",
    "operation_id": "Operation id missing or invalid",
    "too_large": "Message is larger than 1 MiB",
}
_UNREADABLE = {
    "size": "is larger than 1 MiB",
    "object": "is not a JSON object",
    "json": "is not valid JSON",
    "utf8": "is not UTF-8 text",
    "no_byte_order_mark": "begins with a byte order mark",
    "unique_keys": "has the same key twice",
    "finite_numbers": "has a number that JSON does not allow",
    "exact_numbers": "has a number with too many digits",
    "whole_surrogate_pairs": "has an incomplete character",
    "depth": "has too many levels",
    "canonical": "has a value that JSON does not allow",
}
# For each keyword of JSON schema: the text with the schema's value, and the text without it.
_BROKEN = {
    "type": ("must be {}", "has the wrong type"),
    "required": ("must have {}", "lacks a required key"),
    "minimum": ("must be {} or more", "is too small"),
    "exclusiveMinimum": ("must be more than {}", "is too small"),
    "maximum": ("must be {} or less", "is too large"),
    "exclusiveMaximum": ("must be less than {}", "is too large"),
    "multipleOf": ("must be a multiple of {}", "is not an allowed multiple"),
    "enum": ("must be {}", "has a value that is not allowed"),
    "const": ("must be {}", "has a value that is not allowed"),
    "pattern": ("must match the pattern {}", "has the wrong form"),
    "format": ("must have the format {}", "has the wrong format"),
    "minLength": ("must have at least {} characters", "is too short"),
    "maxLength": ("must have at most {} characters", "is too long"),
    "minItems": ("must have at least {} elements", "has too few elements"),
    "maxItems": ("must have at most {} elements", "has too many elements"),
    "minContains": ("must have at least {} matching elements", "has too few matching elements"),
    "maxContains": ("must have at most {} matching elements", "has too many matching elements"),
    "minProperties": ("must have at least {} keys", "has too few keys"),
    "maxProperties": ("must have at most {} keys", "has too many keys"),
}
_BROKEN_WITHOUT_VALUE = {
    "uniqueItems": "has the same element twice",
    "contains": "lacks a required element",
    "additionalProperties": "has an unknown key",
    "unevaluatedProperties": "has an unknown key",
    "propertyNames": "has a key that is not allowed",
    "dependentRequired": "lacks a key that another key requires",
    "unevaluatedItems": "has too many elements",
    "items": "has too many elements",
    "anyOf": "has none of the allowed forms",
    "oneOf": "must have exactly one of the allowed forms",
    "not": "has a form that is not allowed",
    "false": "is not allowed",
    "checkable": "cannot be checked",
    # for intake messages
    "date-time": "must be a date and time with a time zone, such as 2026-03-01T14:30:00Z",
    "hexadecimal": "must be 64 hexadecimal digits",
    "reference": "must be a valid payload reference",
}
_EXPECTED_WITHOUT_VALUE = {
    "uniqueItems": "no element twice",
    "anyOf": "one of the allowed forms",
    "oneOf": "exactly one of the allowed forms",
    "false": "nothing",
}
# Parses `/amount minimum 1`. A key in the path may contain a space, so the keyword is matched by name.
_RULE = "|".join([*_BROKEN, *_BROKEN_WITHOUT_VALUE, "known"])
_VALUE = rf"{'|'.join([*JSON_TYPES, 'true', 'false'])}|[-0-9\"\[{{].*"
_FAULT = re.compile(rf"(?P<path>/.*?) (?P<rule>{_RULE})(?: (?P<value>{_VALUE}))?")


def quarantined_because(reason: str | None, fault: str = "") -> str:
    """Explain why an item is quarantined, such as `/amount must be an integer`.

    `fault` is the item's stored violation: path, rule and the schema's value, as in `/amount type integer`.
    """
    match reason, *_parts(fault):
        case QuarantineReason.SCHEMA_INVALID, path, rule, value if rule:
            return broken_rule(path, rule, value)
        case QuarantineReason.UNKNOWN_VERSION, _, _, version if version:
            return f"Unsupported version {version}"
        case QuarantineReason.UNPARSEABLE, _, rule, _ if rule:
            return unreadable(rule)
        case QuarantineReason.HANDLER_REFUSED, path, rule, _ if rule:
            return f"Handler refused {path or 'the payload'}: {rule}"
    reason = reason or fault  # a mirror's group has only the kind of its error
    if reason in ("", NO_CODE):
        return "No reason on record"
    if reason in _UNREADABLE:
        return f"Message {_UNREADABLE[reason]}"
    return _REASONS.get(reason, reason if "." in reason else (reason[0].upper() + reason[1:]).replace("_", " "))


def unreadable(rule: str) -> str:
    """Explain why a payload cannot be parsed, given the name of the strict JSON rule that it breaks."""
    return f"Payload {_UNREADABLE.get(rule, f'cannot be read: {rule}')}"


def broken_rule(path: str, rule: str, value: str = "") -> str:
    """Explain one schema violation, such as `/amount must be an integer`. `value` is the schema's value, as JSON."""
    subject = path if path.strip("/") else "Payload"
    if rule not in _BROKEN:
        return f"{subject} {_BROKEN_WITHOUT_VALUE.get(rule, f'breaks the rule {rule}')}"
    with_value, without_value = _BROKEN[rule]
    if not value:
        return f"{subject} {without_value}"
    values = _values(value)
    if rule == "required" and all(isinstance(key, str) for key in values):
        missing = [f"{path.rstrip('/')}/{key}" for key in values]
        return f"{' and '.join(missing)} {'is' if len(missing) == 1 else 'are'} missing"
    if rule == "type":
        texts = [_with_article(str(name)) for name in values]
    else:
        texts = [name if isinstance(name, str) and rule != "enum" else json.dumps(name) for name in values]
    return f"{subject} {with_value.format(_any_of(texts))}"


def expected(rule: str, value: str = "") -> str:
    """Say what a schema's keyword expects, such as `an integer` or `at most 20 characters`. `value` is JSON."""
    if rule in _BROKEN and value:
        return broken_rule("/", rule, value).split(" ", 3)[3]  # after "Payload must be", "… have" or "… match"
    return _EXPECTED_WITHOUT_VALUE.get(rule, "")


def broken(rule: str) -> str:
    """Say how a value violates a schema's keyword, such as `too small`, without quoting the schema or the value."""
    text = _BROKEN[rule][1] if rule in _BROKEN else _BROKEN_WITHOUT_VALUE.get(rule, f"breaks the rule {rule}")
    return re.sub("^(is|has) ", "", text)


def _values(text: str) -> list[Any]:
    """Parse a schema's expected values, such as `"a"`, `["a", "b"]` or `1, 2`. Invalid JSON is kept as one string."""
    try:
        found = json.loads(f"[{text}]")
    except ValueError:
        return [text]
    return found[0] if len(found) == 1 and isinstance(found[0], list) and found[0] else found


def _any_of(texts: list[str]) -> str:
    return " or ".join([", ".join(texts[:-1]), texts[-1]] if len(texts) > 1 else texts)


def _with_article(name: str) -> str:
    if name == "null":
        return name
    return f"{'an' if name[0] in 'aio' else 'a'} {name}"


def _parts(fault: str) -> tuple[str, str, str]:
    """Split a stored schema violation, such as `/amount type integer`, into its path, rule and value."""
    found = _FAULT.fullmatch(fault)
    if found:
        return found["path"], found["rule"], found["value"] or ""
    path, _, rule = fault.rpartition(" ")
    return path, rule, ""
