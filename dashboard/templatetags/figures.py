"""Tags for statistics: gauges, percentages, and query strings of the lists behind the numbers."""

import datetime
import math
from urllib.parse import urlencode

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString

from fencewatch.dashboard.templatetags.durations import moment
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.queries.common.cause_labels import NO_CODE
from fencewatch.workitems.queries.common.rows import Row
from fencewatch.workitems.queries.common.scope import UNREGISTERED
from fencewatch.workitems.queries.common.waiting import Retries
from fencewatch.workitems.queries.overview.causes import STALLED, Cause, Waiting
from fencewatch.workitems.states import RETRYING, UNREADABLE, State

register = template.Library()

TILE_QUERIES = {
    "stalled": {"stalled": "yes"},
    "without_progress": {"without_progress": "yes"},
    "pending": {"pending": "yes"},
    "retrying": {"retrying": "yes"},
    "dead": {"dead": "yes"},
    "unregistered": {"state": "queued", "target": UNREGISTERED},
}


@register.filter
def tile_query(key: str) -> str:
    """Return the work list's query string for the items that the overview page counts in its tile named `key`."""
    return urlencode(TILE_QUERIES.get(key, {"state": key}))


@register.filter
def type_query(name: str) -> str:
    """Return the query string that lists a job type's unfinished work."""
    return urlencode({"type": name})


def inbox_query(cause: Cause) -> str:
    """Return the query string of the inbox page for a group of quarantined items with the same payload error."""
    parts = {"type": cause.facts.name, "because": cause.because.removeprefix(NO_CODE), "fault": cause.fault}
    return urlencode({name: part for name, part in parts.items() if part})


@register.filter
def headline(cause: Waiting) -> str:
    """Return a cause's label for the overview's table: that of its most frequent error, without a leading "the"."""
    if cause.state == STALLED and cause.facts.has_lease:
        if is_mirror():  # its lease may be a mere time limit, which says nothing of the worker
            return "lease expired"
        return "lease expired while paused" if cause.is_paused else "worker unresponsive"
    return cause.kinds[0].words.removeprefix("the ")


@register.filter
def cause_title(cause: Waiting) -> SafeString:
    """Render a cause's title, for the overview and for its own page: its headline, and how many more errors it has."""
    more = len(cause.kinds) - 1
    return format_html('{} <span class="quiet">+{}</span>' if more else "{}", headline(cause), more)


@register.filter
def failures(retries: Retries) -> str:
    """Return how often retrying items have failed, as `3` or `1 to 26`. It is empty if their table does not tell."""
    if retries.fewest_failures == retries.most_failures:
        return f"{retries.most_failures:,}" if retries.most_failures else ""
    return f"{retries.fewest_failures:,} to {retries.most_failures:,}"


@register.simple_tag
def next_attempt(retries: Retries, at: datetime.datetime, *, lacks_due_times: bool) -> SafeString | str:
    """Render when the next of some retrying items runs again. It is empty if their table does not tell."""
    if retries.next_at is None:
        return "running again"
    if lacks_due_times:
        return ""
    return format_html("next at {}", moment(retries.next_at, at)) if retries.next_at > at else "next is due"


@register.filter
def percent(share: float) -> str:
    """Format a fraction as `0.4 %` or `12 %`. Small values round up, so that only zero shows as 0."""
    hundredths = share * 100
    return f"{math.ceil(hundredths * 10) / 10:g} %" if hundredths < 10 else f"{hundredths:.0f} %"


@register.simple_tag
def gauge(value: float | None, limit: float | None) -> SafeString:
    """Render a decorative bar that is full when `value` reaches `limit`."""
    filled = 0.0 if not value or not limit else min(100.0, 100 * value / limit)
    return format_html(
        '<svg class="gauge" viewBox="0 0 100 4" preserveAspectRatio="none" aria-hidden="true">'
        '<rect class="track" width="100" height="4"/><rect class="level" width="{}" height="4"/></svg>',
        f"{filled:.1f}",
    )


@register.filter
def shown_state(row: Row) -> str:
    """Return the state that an item's badge shows: `closed`, a condition such as `stalled`, or its stored state."""
    if row.ended_by_person:
        return "closed"
    if row.is_pending or (row.state is State.CLAIMED and row.stalled):
        return row.condition
    if row.is_retrying and row.state is State.QUEUED:
        return RETRYING
    if row.is_unread:
        return UNREADABLE
    return "dead" if row.is_dead else row.state.value


@register.filter
def seen_state(row: Row, stored: str) -> str:
    """Return the state that an item's badge showed when its stored state was `stored`, as far as that is known."""
    shown = shown_state(row)
    return shown if stored == row.state and shown in ("dead", RETRYING) else stored
