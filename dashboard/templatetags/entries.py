"""Tags and filters for audit log entries."""

import json
from collections.abc import Mapping
from typing import Any

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString

from fencewatch.dashboard.templatetags.states import shape_svg
from fencewatch.workitems.audit.entries import Entry
from fencewatch.workitems.states import State

register = template.Library()

# outcome -> the state whose colour and shape it shares, and what it means
OUTCOMES = {
    "applied": ("succeeded", "succeeded", "Done"),
    "changed": ("stalled", "without_progress", "Not done: the item had changed"),
    "refused": ("failed_terminal", "failed_terminal", "Not done: not allowed"),
    "busy": ("queued", "queued", "Not done: another change was running"),
}
_WEBHOOK_REFUSALS = {
    "contradicts": "contradicts how the item has ended",
    "ambiguous": "may mean another item or an earlier call",
    "no_such_item": "no item has this key",
    "not_sent": "the item was not sent",
}


@register.simple_tag
def outcome_badge(outcome: str, size: str = "") -> SafeString:
    """Render the outcome of an audit entry, such as `applied`, as a badge with colour, shape and label."""
    attributes = (
        outcome_colour(outcome),
        f" {size}" if size else "",
        meaning(outcome),
        outcome_mark(outcome),
        outcome.capitalize(),
    )
    return format_html('<span class="badge {}{}" title="{}">{}{}</span>', *attributes)


@register.simple_tag
def outcome_mark(outcome: str) -> SafeString:
    """Render the icon for the outcome of an audit entry, without its label."""
    return shape_svg(OUTCOMES.get(outcome, ("", "queued"))[1])


@register.filter
def outcome_colour(outcome: str) -> str:
    """Return the CSS class for the outcome of an audit entry. `applied` is green whatever the item's new state."""
    return "s-" + OUTCOMES.get(outcome, ("queued",))[0]


@register.filter
def meaning(outcome: str) -> str:
    """Return the sentence that explains the outcome of an audit entry, such as `applied`."""
    return OUTCOMES.get(outcome, ("", "", ""))[2]


@register.filter
def word(code: str | None) -> str:
    """Turn a code such as `release_hold` into `release hold`."""
    return (code or "").replace("_", " ")


@register.simple_tag
def person_name(person: int | None, names: Mapping[int, str]) -> str:
    """Return a username, or `user 12` if the account was deleted."""
    return "" if person is None else names.get(person, f"user {person}")


@register.filter
def value(content: Any) -> str:
    """Format a value from before or after an audited change as plain text, which the template escapes."""
    if content is None:
        return ""
    return content if isinstance(content, str) else json.dumps(content, ensure_ascii=False, sort_keys=True)


@register.filter
def final_state(entry: Entry) -> str:
    """Return the state in which an audit entry left its item. An item that a user ended is `closed`, not failed."""
    is_closed = entry.state_after == State.FAILED_TERMINAL and entry.verb not in ("reconcile", "webhook")
    return "closed" if is_closed else entry.state_after or ""


@register.filter
def refused_because(entry: Entry) -> str:
    """Describe why the operator action that an audit entry records was not applied."""
    return (_WEBHOOK_REFUSALS.get(entry.outcome_reason or "") if entry.verb == "webhook" else "") or word(
        entry.outcome_reason
    )
