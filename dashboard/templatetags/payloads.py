"""Filters that describe a payload's validation errors and structure. They never receive payload values."""

from collections.abc import Iterator, Mapping
from typing import Any
from urllib.parse import urlencode

from django import template

from fencewatch.workitems.jobs.payloads.explanations import broken_rule, quarantined_because
from fencewatch.workitems.queries.inbox import Group

register = template.Library()

_COUNTED = {"object": "key", "array": "element", "string": "character", "integer": "digit", "number": "digit"}


@register.filter
def reason_word(code: str | None, fault: str = "") -> str:
    """Describe why a payload is invalid, from the item's stored reason code and error."""
    return quarantined_because(code, fault)


@register.filter
def fault_words(fault: Mapping[str, str]) -> str:
    """Describe one schema violation found by a payload check."""
    return broken_rule(fault.get("path", ""), fault["rule"], fault.get("detail", ""))


@register.filter
def group_query(group: Group) -> str:
    """Return the query string of the inbox page for a group of quarantined items that have the same payload error."""
    parts = {
        "type": group.facts.name,
        "because": group.reason,
        "fault": group.fault,
        "first": "yes" if group.first_run else "",
    }
    return urlencode({name: part for name, part in parts.items() if part})


@register.filter
def outline(structure: Mapping[str, Any]) -> list[str]:
    """Format a payload's structure as indented lines, one per key or element."""
    return list(_lines("", structure, depth=0))


def _lines(name: str, node: Mapping[str, Any], *, depth: int) -> Iterator[str]:
    indent = "  " * depth
    yield f"{indent}{name}{': ' if name else ''}{_kind(node)}"
    for member in node.get("members", ()):
        yield from _lines(
            member["key"] if member["declared"] else f"({member['key']})", member["value"], depth=depth + 1
        )
    for position, element in enumerate(node.get("elements", ()), start=1):
        yield from _lines(f"{position}.", element, depth=depth + 1)
    if node.get("cut"):
        yield f"{indent}  … {node['cut']}"


def _kind(node: Mapping[str, Any]) -> str:
    kind = str(node.get("type", ""))
    size = next((node[part] for part in ("count", "length", "digits") if part in node), None)
    if size is None:
        return kind
    return f"{kind}, {size:,} {_COUNTED.get(kind, 'part')}{'' if size == 1 else 's'}"
