"""Generates a payload that matches a job type's schema, so that checks can call a reconciler without private data."""

from collections.abc import Mapping
from typing import Any

from fencewatch.workitems.jobs.payloads import JsonSchema, canonical

_EMPTY: dict[str, Any] = {"null": None, "boolean": False, "array": [], "object": {}}


def sample(schemas: Mapping[int, JsonSchema]) -> bytes:
    """Return a made-up payload for the newest version in `schemas`.

    The schema's first example is used if there is one. Otherwise the payload is built from common JSON Schema keywords,
    such as `type` and `required`, and may violate others, such as `pattern`.
    """
    version, schema = max(schemas.items())
    made = _value(schema)
    return canonical({**(made if isinstance(made, Mapping) else {}), "version": version})


def _value(schema: Any) -> Any:
    if not isinstance(schema, Mapping):
        return "probe"
    for keyword in ("examples", "enum"):
        if schema.get(keyword):
            return schema[keyword][0]
    for keyword in ("const", "default"):
        if keyword in schema:
            return schema[keyword]
    wanted = schema.get("type", "object" if "properties" in schema else "string")
    kind = wanted[0] if isinstance(wanted, list) else wanted
    if kind == "object":
        properties = schema.get("properties", {})
        return {name: _value(properties.get(name)) for name in schema.get("required", ())}
    if kind == "array":
        return [_value(schema.get("items"))] * schema.get("minItems", 0)
    if kind in ("integer", "number"):
        return _number(schema, whole=kind == "integer")
    return _EMPTY[kind] if kind in _EMPTY else "probe".ljust(schema.get("minLength", 0), "-")[: schema.get("maxLength")]


def _number(schema: Mapping[str, Any], *, whole: bool) -> Any:
    low, high = schema.get("minimum"), schema.get("maximum")
    if "exclusiveMinimum" in schema:
        low = schema["exclusiveMinimum"] + (1 if whole else schema.get("multipleOf", 0.5))
    return low if low is not None else min(schema.get("multipleOf", 1), high if high is not None else 1)
