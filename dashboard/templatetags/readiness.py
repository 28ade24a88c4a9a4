"""Labels, colours and icons for the readiness board."""

from django import template
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString

from fencewatch.dashboard.templatetags.states import shape_svg
from fencewatch.workitems.features.readiness.board import Readiness, Standing
from fencewatch.workitems.features.readiness.controls import Control
from fencewatch.workitems.states import SideEffect

register = template.Library()

# The colour, shape and label of each result.
STANDINGS = {
    Standing.HOLDS: ("succeeded", "succeeded", "holds"),
    Standing.FAILS: ("failed_terminal", "failed_terminal", "fails"),
    Standing.NOT_SHOWN: ("stalled", "queued", "not shown"),
}
# One or two words for each control, for places without room for its title.
SHORT = {
    1: "Identity",
    2: "Payload",
    3: "One worker",
    4: "Late writes",
    5: "Other system",
    6: "Doubt",
    7: "Attempts",
    8: "Messages",
    9: "Data",
}
# Why a job type is a no-go, by the kind of evidence that is open and its result.
NO_GO_BECAUSE = {
    ("check", Standing.FAILS): "a check fails",
    ("fault", Standing.FAILS): "its drill failed",
    ("check", Standing.NOT_SHOWN): "a check has no result",
    ("fault", Standing.NOT_SHOWN): "it needs a drill",
    ("statement", Standing.NOT_SHOWN): "an attestation is missing",
}
COSTS = {
    SideEffect.IRREVERSIBLE: "Nobody can undo a duplicate",
    SideEffect.IDEMPOTENT: "A duplicate changes nothing more",
    SideEffect.REVERSIBLE: "Somebody can undo a duplicate",
}


@register.filter
def cost_of_duplicate(side_effect: str) -> str:
    """Return the text that tells users what harm a duplicate would do, for a job type with this kind of side effect."""
    return COSTS[SideEffect(side_effect)]


@register.filter
def short(control: Control) -> str:
    """Return the short label of a readiness control, a requirement that a job type must meet for production."""
    return SHORT[control.number]


@register.filter
def standing_colour(standing: Standing) -> str:
    """Return the CSS class for the result of a job type's readiness check."""
    return f"s-{STANDINGS[standing][0]}"


@register.filter
def standing_word(standing: Standing) -> str:
    """Return the label for the result of a job type's readiness check."""
    return STANDINGS[standing][2]


@register.filter
def with_code(text: str) -> SafeString:
    """Escape a sentence, and render its backticked parts as `<code>`."""
    parts = text.split("`")
    return format_html_join(
        "", "{}", ((format_html("<code>{}</code>", part) if place % 2 else part,) for place, part in enumerate(parts))
    )


@register.simple_tag
def standing_mark(standing: Standing) -> SafeString:
    """Render the icon for the result of a job type's readiness check, without its label."""
    return shape_svg(STANDINGS[standing][1])


@register.simple_tag
def go_badge(is_go: bool, size: str = "") -> SafeString:
    """Render a `Go` or `No-go` badge alone, for a place that gives the reason itself. Elsewhere use `go_with_reason`."""
    shape, word = ("succeeded", "Go") if is_go else ("failed_terminal", "No-go")
    return format_html(
        '<span class="badge s-{}{}">{}{}</span>', shape, f" {size}" if size else "", shape_svg(shape), word
    )


@register.simple_tag
def go_with_reason(readiness: Readiness, size: str = "") -> SafeString:
    """Render a job type's `Go` badge, or its `No-go` badge followed by the reasons, such as `it needs a drill`."""
    badge = go_badge(readiness.is_go, size)
    if readiness.is_go:
        return badge
    missing = {(evidence.kind, evidence.standing) for evidence in readiness.missing}
    reasons = ", ".join(reason for found, reason in NO_GO_BECAUSE.items() if found in missing)
    return format_html('{} <span class="no-go-reason">{}</span>', badge, reasons)
