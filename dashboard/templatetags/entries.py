"""Tags and filters for audit log entries."""

import contextlib
import datetime
import json
from collections.abc import Mapping
from typing import Any

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString

from fencewatch.dashboard.templatetags.durations import to_minute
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
    "undecidable": ("unknown", "unknown", "Sent to the table, but nobody can tell whether it was applied"),
}
_OF_SENT = {
    "not_committed": "interrupted before the table committed it",
    "commit_unknown": "the table’s server can no longer tell",
    "unconfirmed": "an earlier change of the item was not confirmed yet",
}
_WEBHOOK_REFUSALS = {
    "contradicts": "contradicts how the item has ended",
    "ambiguous": "may mean another item or an earlier call",
    "no_such_item": "no item has this key",
    "not_sent": "the item was not sent",
}
_PEOPLE_CHANGES = {
    "member_add": "role given",
    "member_remove": "role removed",
    "member_until": "",
    "team_add": "added to the team",
    "team_remove": "removed from the team",
    "team_until": "",
    "account_deactivate": "account closed",
    "account_activate": "account reopened",
    "second_factor_reset": "second factor removed, sessions and tokens ended",
}
_PEOPLE_REFUSALS = {
    "no_such_user": "no such account in their tenants",
    "other_tenants": "the account has roles in other tenants",
    "own_account": "nobody does this to their own account",
    "own_rights": "nobody gives themselves a right",
    "last_administrator": "it is the last administrator",
    "managed": "the identity provider manages this right",
    "not_signed": "the dashboard had not signed this request",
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
    phrases = (
        _WEBHOOK_REFUSALS
        if entry.verb == "webhook"
        else _PEOPLE_REFUSALS
        if entry.verb in _PEOPLE_CHANGES
        else _OF_SENT
    )
    return phrases.get(entry.outcome_reason or "") or word(entry.outcome_reason)


@register.filter
def change_of_person(entry: Entry) -> str:
    """Describe an applied change to a role, team or account, such as `role given, until 2027-03-01 00:00 UTC`."""
    if entry.outcome != "applied" or entry.verb not in _PEOPLE_CHANGES:
        return ""
    after = {name: new for name, _, new in entry.subject_rows}
    words = [_PEOPLE_CHANGES[entry.verb]]
    if group := after.get("from_group"):
        words.append(f"through the group {group}")
    with contextlib.suppress(TypeError, ValueError):  # no end, or `infinity`
        end = datetime.datetime.fromisoformat(after.get("ends_at"))  # type: ignore[arg-type]
        words.append(f"until {to_minute(end)}")
    return ", ".join(filter(None, words)) or "no longer has an end date"
