"""Tags and filters for audit log entries."""

import contextlib
import datetime
import json
import re
from collections.abc import Mapping
from typing import Any

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString

from fencewatch.dashboard.templatetags.durations import exact, to_minute
from fencewatch.dashboard.templatetags.states import shape_svg, state_word
from fencewatch.dashboard.templatetags.verbs import field_name, rule_label, verdict_word
from fencewatch.workitems.features.audit.entries import Entry
from fencewatch.workitems.states import TARGET_NAME, State, Target
from fencewatch.workitems.verbs import labels

register = template.Library()

# A timestamptz as PostgreSQL writes it into JSON, in the details whose names end like this.
_OF_TIMES = ("_at", "until", "since")
_TIME = re.compile(r"[12]\d{3}-\d\d-\d\dT[\d:.]+[+-]\d\d:\d\d")

# outcome -> the state whose colour and shape it shares, and what it means
OUTCOMES = {
    "applied": ("succeeded", "succeeded", "Done"),
    "changed": ("stalled", "without_progress", "Not done: it had changed"),
    "refused": ("failed_terminal", "failed_terminal", "Not done: not allowed"),
    "busy": ("queued", "queued", "Not done for now: it can be tried again"),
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
# The other refusal codes read well with spaces for underscores.
_REFUSALS = {
    "all_changed": "all of its jobs had changed",
    "ask_first": "it must be reconciled first",
    "ceiling_reached": "no attempts are left",
    "check_runs": "a payload check was running",
    "first_run_waits": "its first run waits for approval",
    "has_lookup": "the job type has a lookup",
    "has_no_rule": "the job type can have no approval rule",
    "not_administrator": "only an administrator loosens a rule",
    "not_in_all_tenants": "it needs a role in all tenants",
    "ruled_by_file": "the job types file overrides the rule",
    "held_already": "it is on legal hold already",
    "key_exists": "the operation id is in use",
    "key_window_over": "the provider may have forgotten its key",
    "lives_elsewhere": "the tenant is in another database",
    "looked_before_settled": "the answer came before the settle time was over",
    "lookup_found_record": "the last lookup found a new record",
    "lookup_outdated": "the answer of the last lookup was too old",
    "lookup_unanswered": "the last lookup got no answer",
    "lookup_unclear": "the last lookup could not tell",
    "no_fresh_answer": "no valid answer that it did not happen",
    "check_unanswered": "the payload was not read in time",
    "payload_changed": "the payload had changed",
    "no_fresh_check": "no valid payload check",
    "no_fresh_verdict": "no valid verdict that it did not happen",
    "no_open_double": "no open double effect",
    "no_such_hold": "no such legal hold",
    "no_such_verb": "no such action",
    "not_examined": "the preview was not complete",
    "not_seen": "the page had not shown the latest change",
    "not_settled": "the settle time was not over",
    "not_understood": "the payload is invalid",
    "not_unknown": "the item was not unknown",
    "one_person_is_enough": "it needs no second approver",
    "operation_unfit": "the operation id is invalid",
    "outcome_code_unfit": "the outcome code is invalid",
    "payload_unfit": "the new payload is invalid",
    "position_lost": "the database had failed over",
    "position_missing": "the form did not say when its page was read",
    "proposer_may_no_longer": "the proposer no longer has the permission",
    "reason_names_the_item": "the reason contained a real id",
    "evidence_names_the_item": "the evidence contained a real id",
    "reconcile_runs": "a reconcile was running",
    "token_revoked": "a token of the batch was revoked",
    "requester_may_no_longer": "the requester no longer has the permission",
    "second_person_asked": "a request already waits",
    "second_person_needed": "it needs a second approver",
    "seen_to_already": "already marked as seen",
    "token_missing": "the form was not valid",
    "token_reused": "the form was sent before, with other input",
}
# The same holds for the names of an entry's details.
_DETAILS = {
    "of": "about",
    "verb": "action",
    "for": "action",
    "then": "second action",
    "verdict_stands_in": "a verdict stood in for the lookup",
    "file_sets_rule": "the file overrides the approval rule",
    "held_until": "paused until",
    "held_reason": "reason for the pause",
    "hold": "legal hold",
    "hold_twins_seconds": "seconds in which suspected duplicates need approval",
    "second_person": "needs a second approver",
    "auto_redrives": "times that it runs again by itself",
    "redrive_failed": "failed items can run again",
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
    """Turn a code such as `follow_up` into `follow up`. For an entry's action, use `entry_label`."""
    return (code or "").replace("_", " ")


@register.filter
def entry_label(verb: str) -> str:
    """Return the label of an audit entry's action, such as `Pause job type` for `hold`."""
    return labels.label(labels.ENTRIES, verb)


@register.filter
def permission_label(permission: str) -> str:
    """Return the label of a permission, such as `Read audit log` for `read_audit`."""
    return labels.label(labels.PERMISSIONS, permission)


@register.filter
def detail_label(name: str) -> str:
    """Return the label of one of an audit entry's details."""
    return _DETAILS.get(name) or word(name)


@register.simple_tag
def person_name(person: int | None, names: Mapping[int, str]) -> str:
    """Return a username, or `user 12` if the account was deleted."""
    return "" if person is None else names.get(person, f"user {person}")


@register.filter
def value(content: Any, name: str = "") -> str:
    """Format a value of the detail `name`, from before or after an audited change, as text that the template escapes."""
    match name, content:
        case _, None:
            return ""
        case _, str() if name.endswith(_OF_TIMES) and _TIME.fullmatch(content):
            return exact(datetime.datetime.fromisoformat(content))
        case "verb" | "for" | "then", str():
            return permission_label(content)
        case "second_person", [str(), *_]:
            return ", ".join(permission_label(str(verb)) for verb in content)
        case "target", str() if content in TARGET_NAME:
            return f"{TARGET_NAME[Target(content)]}, type {content}"
        case "approval_rule", str():
            return rule_label(content)
        case "verdict", str():
            return verdict_word(content)
        case "field", str():
            return field_name(content)
        case "fields", [str(), *_]:
            return ", ".join(field_name(str(field)) for field in content)
        case "because" | "last_lookup", str():
            return word(content)
        case "state" | "webhook", str():
            return state_word(content)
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
    because = entry.outcome_reason or ""
    return phrases.get(because) or _REFUSALS.get(because) or word(because)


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
