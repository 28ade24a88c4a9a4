"""Tags for an item's timeline: how each claim ended, and each entry's colour and bar."""

import datetime
import json
from urllib.parse import urlencode

from django import template
from django.urls import reverse
from django.utils.html import format_html
from django.utils.safestring import SafeString

from fencewatch.workitems.queries.work.history import ClaimEpisode
from fencewatch.workitems.queries.work.item import Item
from fencewatch.workitems.queries.work.timeline import Entry, Timeline
from fencewatch.workitems.states import PENDING, RATE_LIMITED, RETRY
from fencewatch.workitems.verbs import labels

register = template.Library()

ENDINGS = {
    "complete": "completed",
    "fail": "failed",
    "release": "given back unfinished",
    "park": "outcome unknown",
    "quarantine": "quarantined",
    "takeover": "lease ran out, another worker took over",
    "claim": "replaced by another claim",
    "sweep": "lease ran out",
    "revoke": "taken from its worker",
    "abandon": "cancelled",
    "void": "stopped by a late outcome",
    "webhook": "settled by a webhook",
}
GIVEN_BACK = {
    PENDING: "pending at the provider",
    RATE_LIMITED: "the provider asked for a pause",
    RETRY: "no outcome, queued for a retry",
}
LOST = {"takeover", "sweep", "revoke", "abandon", "claim", "void"}
_OUTCOMES = ("complete", "fail", "park", "quarantine")
_OF_VERDICT = {"happened": "succeeded", "did_not_happen": "queued"}
_LEAST_WIDTH = 20  # of a bar, in thousandths of the axis


@register.filter
def ended_word(claim: ClaimEpisode, item: Item) -> str:
    """Describe how a claim ended or, for the current claim, whether its lease has expired."""
    if claim.ended_by is None:
        return "lease ran out, no worker took over yet" if item.lapsed else "not ended yet"
    if claim.ended_by == "release" and claim.outcome_code in GIVEN_BACK:
        return GIVEN_BACK[claim.outcome_code]
    return ENDINGS.get(claim.ended_by) or labels.label(labels.EVENTS, claim.ended_by).lower()


@register.filter
def adds_outcome(claim: ClaimEpisode) -> bool:
    """Return whether a claim has an outcome code that says more than `ended_word`."""
    is_said = claim.ended_by in ("revoke", "abandon") or (
        claim.ended_by == "release" and claim.outcome_code in GIVEN_BACK
    )
    return bool(claim.outcome_code) and claim.outcome_code != PENDING and not is_said


@register.filter
def has_own_outcome(entry: Entry) -> bool:
    """Return whether a claim's worker gave the item an outcome. Its state and its code then say all."""
    claim = entry.claim
    return bool(claim and entry.new_state and claim.outcome_code and claim.ended_by in _OUTCOMES)


@register.filter
def colour(entry: Entry, item: Item) -> str:
    """Return the CSS class of the state whose colour an entry has. A lost or stalled claim gets `s-stalled`."""
    if claim := entry.claim:
        is_lost = claim.ended_by in LOST if claim.is_over else item.stalled
        return f"s-{'stalled' if is_lost else entry.new_state or 'claimed'}"
    if run := entry.run:
        is_double = isinstance(run.evidence, dict) and run.evidence.get("effects_found", 1) != 1
        return f"s-{'failed_terminal' if is_double else _OF_VERDICT.get(run.verdict or '', 'unknown')}"
    return f"s-{entry.new_state or 'queued'}"


@register.simple_tag
def time_bar(entry: Entry, entries: Timeline) -> SafeString:
    """Render an entry as a bar on the time axis of all entries. A notch marks when a worker began the side effect."""
    start, end = entries.span
    length = max(0.001, (end - start).total_seconds())

    def position(at: datetime.datetime) -> float:
        return min(1000.0 * (at - start).total_seconds() / length, 1000.0 - _LEAST_WIDTH)

    claim, left = entry.claim, position(entry.at)
    notch = (
        format_html('<rect class="notch" x="{}" width="8" height="10"/>', f"{position(claim.begun_at):.1f}")
        if claim and claim.begun_at and not claim.is_withdrawn and not claim.follow_ups
        else ""
    )
    return format_html(
        '<svg class="time-bar" viewBox="0 0 1000 10" preserveAspectRatio="none" aria-hidden="true">'
        '<rect class="track" y="4" width="1000" height="2"/><rect class="held" x="{}" y="1.5" width="{}" height="7"/>{}</svg>',
        f"{left:.1f}",
        f"{max(position(entry.until) - left, 0) + _LEAST_WIDTH:.1f}",
        notch,
    )


@register.filter
def evidence(detail: object) -> str:
    """Format the evidence recorded in an item's history as indented JSON. The result is not yet HTML-escaped."""
    return json.dumps(detail, indent=2, ensure_ascii=False, sort_keys=True)


@register.filter
def worker_link(name: str | None) -> str:
    """Link a worker's name to the list of the items that it has claimed."""
    if not name:
        return ""
    return format_html('<a class="mono" href="{}?{}">{}</a>', reverse("work"), urlencode({"worker": name}), name)
