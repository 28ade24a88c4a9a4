"""Tags and filters that say what an audit entry means for a reviewer: the harm that it records, and why it stands out."""

from typing import NamedTuple

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString

from fencewatch.dashboard.templatetags.entries import outcome_badge, outcome_colour
from fencewatch.dashboard.templatetags.states import shape_svg
from fencewatch.workitems.features.audit.entries import Entry

register = template.Library()


class Harm(NamedTuple):
    """A finding that an entry records. `state` lends its colour and shape."""

    state: str
    word: str
    meaning: str


_LOST = Harm("failed_terminal", "Data lost", "A restore has lost data")
_DOUBT = Harm("unknown", "In doubt", "What was known of the item no longer holds")
# The log stores these with the outcome `applied`, which only says that they were recorded.
_HARMS = {
    "double_effect": Harm("failed_terminal", "Done twice", "The effect happened more than once"),
    "suspend": Harm("stalled", "Stopped", "Stopped, because changes may have been lost"),
    **dict.fromkeys(("seals_lost", "tenant_lost"), _LOST),
    **dict.fromkeys(("void", "sweep"), _DOUBT),
}
# Why an entry is an exception: by its kind, and within a kind by its action. "" stands for the other actions.
_WHY = {
    "refusals": {"": "Somebody tried what was not allowed", "webhook": "A provider’s report was not accepted"},
    "reveals": {
        "": "Real ids or a payload were shown",
        "export_ids": "Real ids left the dashboard",
        "search": "Somebody searched by a real id",
        "export_audit": "The log left the dashboard",
    },
    "overrides": {
        "": "A safeguard was lifted",
        "cut_over": "Cut over against the checks’ advice",
        "approve": "Approved without a check of the payload",
        "rule_loosen": "Fewer people or checks now stand before a second run",
        "confirm_lossless": "People vouched that nothing was lost",
        "resume": "Actions go on, although changes may be lost",
    },
    "verdicts": {"": "The system had answered “did not happen”"},
    "rights": {"": "It changes who has access"},
    "doubles": {"": "An operation took effect twice", "close_double": "A person closed a double effect"},
    "destruction": {"": "It lets data be deleted for good"},
    "undecidable": {"": "Nobody can tell whether the row changed"},
}


@register.filter
def harm_of(entry: Entry) -> Harm | None:
    """Return the harm that an entry records, if it records any."""
    if entry.outcome != "applied":
        return None
    if entry.verb == "restored":
        return _LOST if entry.subject.get("lost_since") else None
    return _HARMS.get(entry.verb)


@register.filter
def entry_colour(entry: Entry) -> str:
    """Return the CSS class for an entry: that of its harm, or else of its outcome."""
    return f"s-{harm.state}" if (harm := harm_of(entry)) else outcome_colour(entry.outcome)


@register.simple_tag
def entry_badge(entry: Entry, size: str = "") -> SafeString:
    """Render the harm that an entry records as a badge, or else its outcome."""
    if not (harm := harm_of(entry)):
        return outcome_badge(entry.outcome, size)
    badge = '<span class="badge {}" title="In filters, exports and the API: applied">{}{}</span>'
    return format_html(badge, f"s-{harm.state} {size}".strip(), shape_svg(harm.state), harm.word)


@register.filter
def why_exception(entry: Entry) -> str:
    """Return why a review lists an entry as an exception, or "" for a routine entry."""
    if entry.kind == "overrides" and entry.subject and entry.subject.get("verdict_stands_in"):
        return "A person’s verdict stood in for a lookup that failed"
    reasons = _WHY[entry.kind] if entry.kind else {"": ""}
    return reasons.get(entry.verb, reasons[""])
