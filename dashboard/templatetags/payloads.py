"""Filters that describe a payload's validation errors and structure, and a tag that guards its hash.

They never receive payload values.
"""

from collections.abc import Iterator, Mapping
from typing import Any
from urllib.parse import urlencode

from django import template

from fencewatch.workitems.jobs.payloads.differences import MASK
from fencewatch.workitems.jobs.payloads.explanations import broken_rule, quarantined_because
from fencewatch.workitems.queries.common.payload_checks import CheckRun
from fencewatch.workitems.queries.common.payload_hashes import may_see_hash
from fencewatch.workitems.queries.inbox.diagnosis import Diagnosis, problems_of
from fencewatch.workitems.queries.inbox.inbox import Group

register = template.Library()
register.simple_tag(may_see_hash)

_NAMED = 3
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
def problem_words(check: CheckRun) -> str:
    """Name the first few problems that a payload check found, such as `/amount wrong type, /lines missing`."""
    problems = [f"{problem.path} {problem.kind.lower()}".strip() for problem in problems_of(check)]
    more = f" and {len(problems) - _NAMED} more" if len(problems) > _NAMED else ""
    return f"{', '.join(problems[:_NAMED])}{more}" or quarantined_because(check.reason)


@register.filter
def tally(diagnosis: Diagnosis) -> str:
    """Count a group's payloads by the result of their checks, such as `12 invalid, 2 not checked`."""
    counts = {
        "invalid": diagnosis.invalid,
        "valid now": diagnosis.valid,
        "being checked": diagnosis.under_way,
        "to check again": diagnosis.examined - diagnosis.valid - diagnosis.invalid,
        "not checked": diagnosis.total - diagnosis.examined - diagnosis.under_way,
    }
    words = ", ".join(f"{count} {word}" for word, count in counts.items() if count)
    return f"All {words}" if diagnosis.total > 1 and diagnosis.total in counts.values() else words


@register.filter
def has_masked_keys(diagnosis: Diagnosis) -> bool:
    """Return whether a path of a diagnosis contains a key that is hidden because no schema declares it."""
    return any(f"/{MASK}" in line.problem.path for line in diagnosis.lines)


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
