"""Entries of the audit log in words: who did what, and the outcome. Verbs and codes come from the database."""

import json
from collections.abc import Mapping
from typing import Any

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString, mark_safe

from fencewatch.dashboard.templatetags.states import SHAPES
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
_OF_WEBHOOKS = {
    "contradicts": "contradicts how the item has ended",
    "ambiguous": "may mean another item or an earlier call",
    "no_such_item": "no item has this key",
    "not_sent": "the item was not sent",
}


@register.simple_tag
def outcome_badge(outcome: str, size: str = "") -> SafeString:
    """A badge with the colour, the shape and the word of an outcome."""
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
    """The shape alone, for places that show a word beside it."""
    return format_html(
        '<svg class="mark" viewBox="0 0 16 16" fill="currentColor" aria-hidden="true">{}</svg>',
        mark_safe(SHAPES[OUTCOMES.get(outcome, ("", "queued"))[1]]),  # noqa: S308 - a constant of ours
    )


@register.filter
def outcome_colour(outcome: str) -> str:
    """The CSS class of an outcome. `applied` is green, whatever happened to the item."""
    return "s-" + OUTCOMES.get(outcome, ("queued",))[0]


@register.filter
def colour(entry: Entry) -> str:
    """The CSS class of an entry's outcome."""
    return outcome_colour(entry.outcome)


@register.filter
def meaning(outcome: str) -> str:
    """What an outcome means."""
    return OUTCOMES.get(outcome, ("", "", ""))[2]


@register.filter
def word(code: str | None) -> str:
    """`release hold` for `release_hold`."""
    return (code or "").replace("_", " ")


@register.simple_tag
def person_name(person: int | None, names: Mapping[int, str]) -> str:
    """A user's name, or `user 12` if the account was deleted."""
    return "" if person is None else names.get(person, f"user {person}")


@register.filter
def value(content: Any) -> str:
    """A value before or after a change, as text. The template escapes it."""
    if content is None:
        return ""
    return content if isinstance(content, str) else json.dumps(content, ensure_ascii=False, sort_keys=True)


@register.filter
def final_state(entry: Entry) -> str:
    """The state after an entry. An item that a person ended is `closed`, not failed."""
    is_closed = entry.state_after == State.FAILED_TERMINAL and entry.verb not in ("reconcile", "webhook")
    return "closed" if is_closed else entry.state_after or ""


@register.filter
def refused_because(entry: Entry) -> str:
    """Why an entry was not applied, in words."""
    return (_OF_WEBHOOKS.get(entry.outcome_reason or "") if entry.verb == "webhook" else "") or word(
        entry.outcome_reason
    )
