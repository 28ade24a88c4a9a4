"""The JSON Schemas for the payloads of the demo's job types."""

from typing import Any

MONEY = {"type": "integer", "minimum": 1, "maximum": 10_000_000}  # cents
TEXT = {"type": "string", "minLength": 1, "maxLength": 200}
# How long a step of the work takes, in milliseconds. The producer chooses it.
PACE = {"type": "integer", "minimum": 0, "maximum": 60_000}
# The shares of a posting that go to other accounts.
SPLITS = {
    "type": "array",
    "items": {"type": "object", "properties": {"account": TEXT, "amount": MONEY}, "required": ["account", "amount"]},
}


def schema(*, optional: tuple[str, ...] = (), **properties: dict[str, Any]) -> dict[int, dict[str, Any]]:
    """Return the JSON Schema for version 1 of a payload that has only these properties, plus `version` and `pace`."""
    members = {"version": {"const": 1}, "pace": PACE, **properties}
    required = [name for name in members if name not in optional]
    return {1: {"type": "object", "properties": members, "required": required, "additionalProperties": False}}
