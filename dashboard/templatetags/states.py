"""The colour, shape and label of each item state and condition."""

import functools

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString, mark_safe

from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.queries.common.type_labels import type_label

register = template.Library()
register.filter(type_label)

WORDS = {
    "queued": "Queued",
    "claimed": "Claimed",
    "succeeded": "Succeeded",
    "failed_terminal": "Failed",
    "unknown": "Unknown",
    "quarantined": "Quarantined",
    "stalled": "Stalled",
    "without_progress": "Alive, no progress",
    "closed": "Closed",
    "pending": "Pending",
    "retrying": "Retrying",
    "dead": "Failed",
    "gone": "Gone",
    "running": "Started",  # the stage of a batch, in its audit entries
}
# A scan sees no progress, only how long a claim lasts. And what a queue calls a failed job is a dead row here.
_MIRROR_WORDS = {"without_progress": "Claimed too long", "failed_terminal": "Failed for good"}
_MIRROR_MEANINGS = {
    "stalled": "Claimed for longer than its lease or its time limit allows",
    "without_progress": "The claim lasts longer than its job type allows",
    "closed": "Closed on purpose: unresolved, rejected or cancelled",
}

MEANINGS = {
    "queued": "Waits for a worker",
    "claimed": "A worker has claimed it",
    "succeeded": "Done, and confirmed",
    "failed_terminal": "Failed, and will not run again by itself",
    "unknown": "Nobody knows yet whether the effect happened",
    "quarantined": "Invalid payload",
    "stalled": "Claimed, but the lease ran out or there is no progress",
    "without_progress": "The worker extends its lease, but makes no progress",
    "closed": "Closed on purpose: unresolved, rejected, replaced or cancelled",
    "pending": "Pending at the provider, which has taken it and has not finished it",
    "retrying": "Its last attempt has failed, and it gets another",
    "dead": "Its queue has given up on it. It may have acted, so its state is unknown",
    "gone": "Its row is no longer seen in the table",
    "unregistered": "No code has registered its job type, so no worker can claim it",
}

# Each shape is 16 by 16 units, and differs from the others at 13 pixels without colour.
SHAPES = {
    "queued": '<circle cx="8" cy="8" r="5.5" fill="none" stroke="currentColor" stroke-width="2"/>',
    "pending": '<path fill-rule="evenodd" d="M8 1.5a6.5 6.5 0 1 1 0 13 6.5 6.5 0 0 1 0-13m0 2a4.5 4.5 0 0 0 0 9z"/>',
    "claimed": '<circle cx="8" cy="8" r="6.5"/>',
    "retrying": '<path d="M13.4 9A5.5 5.5 0 1 1 11 3.4" fill="none" stroke="currentColor" stroke-width="2"/>'
    '<path d="M14.5 1v6h-6z"/>',
    "gone": '<circle cx="8" cy="8" r="5.5" fill="none" stroke="currentColor" stroke-width="2" stroke-dasharray="2.9"/>',
    "stalled": '<path d="M2.5 1.5h11v2L9.6 8l3.9 4.5v2h-11v-2L6.4 8 2.5 3.5z"/>',
    "without_progress": '<path fill-rule="evenodd" d="M8 1a7 7 0 1 1 0 14A7 7 0 0 1 8 1M3.5 7v2h9V7z"/>',
    "closed": '<path d="M2 2h12v12H2zM4.5 8h7" fill="none" stroke="currentColor" stroke-width="2"/>',
    "unknown": '<path d="M8 .6 15.4 8 8 15.4.6 8z"/>',
    "quarantined": '<path fill-rule="evenodd" d="M2 1.5h12v13H2zM4.8 4v8h2V4zM9.2 4v8h2V4z"/>',
    "failed_terminal": '<path d="m3 3 10 10M13 3 3 13" fill="none" stroke="currentColor" stroke-width="3"/>',
    "succeeded": '<path d="m2 8.5 4 4 8-9" fill="none" stroke="currentColor" stroke-width="2.8"/>',
}


@register.filter
def state_word(state: str) -> str:
    """Return the label of a state or condition. An unknown code is capitalised."""
    if state in _MIRROR_WORDS and not abilities().see_claims:
        return _MIRROR_WORDS[state]
    return WORDS.get(state, state.replace("_", " ").capitalize())


@register.filter
def state_meaning(state: str) -> str:
    """Return the tooltip text of a state or condition."""
    if state in _MIRROR_MEANINGS and not abilities().see_claims:
        return _MIRROR_MEANINGS[state]
    return MEANINGS.get(state, "")


@register.simple_tag
@functools.lru_cache
def state_mark(state: str) -> SafeString:
    """Render a state's icon without its label."""
    shape = "unknown" if state == "dead" else state
    return shape_svg(shape if shape in SHAPES else "queued", f"mark s-{state}")


@register.simple_tag
def state_badge(state: str, size: str = "") -> SafeString:
    """Render a state's badge, with colour, shape and label."""
    return _badge(state, state_word(state), size)


@functools.lru_cache
def _badge(state: str, word: str, size: str) -> SafeString:
    size = f" {size}" if size else ""
    return format_html('<span class="badge s-{}{}">{}{}</span>', state, size, state_mark(state), word)


def shape_svg(shape: str, css_class: str = "mark") -> SafeString:
    """Render one of `SHAPES` as an inline SVG icon."""
    svg = '<svg class="{}" viewBox="0 0 16 16" fill="currentColor" aria-hidden="true">{}</svg>'
    return format_html(svg, css_class, mark_safe(SHAPES[shape]))  # noqa: S308 - a constant of this file
