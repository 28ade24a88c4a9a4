"""The charts of the trends page, and the links from a period to its items."""

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from urllib.parse import urlencode

from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.queries.overview.overview import THRESHOLDS
from fencewatch.workitems.queries.overview.rates import QUARANTINE_THRESHOLD, TAKEOVER_THRESHOLD
from fencewatch.workitems.queries.status.unseen import Unseen
from fencewatch.workitems.queries.trends.flow import MEASURES as OF_FLOW
from fencewatch.workitems.queries.trends.trends import SAMPLED, Point


@dataclass(frozen=True)
class Selection:
    """The filters of the work list that, with a period, select the items behind a chart."""

    label: str
    query: str = ""
    has_start: bool = True  # False for waiting items, which last changed before the period
    reaches_back: bool = False  # the chart shows an age, so the period starts earlier by that age


@dataclass(frozen=True, kw_only=True)
class Chart:
    """One of the `MEASURES` of workitems/queries/trends/trends.py, as the page shows it."""

    measure: str
    title: str
    meaning: str
    unit: str  # of templatetags/charts.py
    colour: str  # the state of the items that it counts
    selections: tuple[Selection, ...]  # the closest fit first
    limit: float | None = None

    @property
    def is_sampled(self) -> bool:
        """True if each step shows the peak of its minutes."""
        return self.measure in SAMPLED

    @property
    def is_counted(self) -> bool:
        """True if it shows counts of an attached table's finished jobs."""
        return self.measure in OF_FLOW


_ALL = Selection("All items")
_TAKEN_OVER = Selection("Taken over", "event=takeover")
CHARTS = (
    Chart(
        measure="stalled",
        title="Stalled",
        meaning="items, peak of each step",
        unit="count",
        colour="stalled",
        selections=(_ALL, _TAKEN_OVER, Selection("Still stalled", "stalled=yes", has_start=False)),
    ),
    Chart(
        measure="unknown_age",
        title="Age of unknown",
        meaning="oldest item, peak of each step",
        unit="seconds",
        colour="unknown",
        selections=(
            Selection("Became unknown", "event=park", reaches_back=True),
            Selection("Still unknown", "state=unknown&sort=-age", has_start=False),
        ),
        limit=THRESHOLDS["unknown"],
    ),
    Chart(
        measure="quarantine_rate",
        title="Quarantine rate",
        meaning="of results",
        unit="share",
        colour="quarantined",
        selections=(Selection("Quarantined", "event=quarantine"), _ALL),
        limit=QUARANTINE_THRESHOLD,
    ),
    Chart(
        measure="takeover_rate",
        title="Takeover rate",
        meaning="of claims",
        unit="share",
        colour="stalled",
        selections=(_TAKEN_OVER, _ALL),
        limit=TAKEOVER_THRESHOLD,
    ),
    Chart(
        measure="throughput",
        title="Throughput",
        meaning="finished a minute",
        unit="rate",
        colour="succeeded",
        selections=(Selection("Finished items", "state=succeeded&state=failed_terminal"), _ALL),
    ),
    Chart(
        measure="backlog",
        title="Backlog",
        meaning="due items, peak of each step",
        unit="count",
        colour="queued",
        selections=(_ALL, Selection("Still queued", "state=queued&sort=-age", has_start=False)),
    ),
    Chart(
        measure="wait",
        title="Wait time",
        meaning="mean, until claimed",
        unit="seconds",
        colour="claimed",
        selections=(_ALL,),
        limit=THRESHOLDS["queued"],
    ),
)


_FAILED = Selection("Listed failures", "state=unknown&state=quarantined&state=failed_terminal")
_STILL_QUEUED = Selection("Still queued", "state=queued&sort=-age", has_start=False)
FLOW_CHARTS = (
    Chart(measure="done", title="Done", meaning="jobs in each step", unit="count", colour="succeeded", selections=()),
    Chart(
        measure="failed",
        title="Failed",
        meaning="jobs in each step",
        unit="count",
        colour="failed_terminal",
        selections=(_FAILED,),
    ),
    Chart(
        measure="failure_share",
        title="Failed share",
        meaning="of finished jobs",
        unit="share",
        colour="failed_terminal",
        selections=(_FAILED,),
    ),
    Chart(
        measure="backlog",
        title="Waiting",
        meaning="due jobs, peak of each step",
        unit="count",
        colour="queued",
        selections=(_STILL_QUEUED,),
    ),
    Chart(
        measure="longest_wait",
        title="Longest wait",
        meaning="of due jobs, peak of each step",
        unit="seconds",
        colour="queued",
        selections=(_STILL_QUEUED,),
        limit=THRESHOLDS["queued"],
    ),
)


def shown_charts(unseen: Unseen) -> tuple[Chart, ...]:
    """Return the charts of this installation. Scans miss events, so a mirror has its flow and what is sampled."""
    if abilities().see_claims:
        return CHARTS
    sampled = (one for one in CHARTS if one.measure in ("stalled", "unknown_age"))
    charts = (*FLOW_CHARTS, *(replace(one, selections=one.selections[-1:]) for one in sampled))
    return tuple(one for one in charts if one.colour not in unseen.states)


@dataclass(frozen=True)
class WorkLinks:
    """A builder of links to the work list at `url`, which keep the page's job type and tenant."""

    url: str
    kept: Mapping[str, str]

    def behind(self, points: Sequence[Point], selection: Selection) -> str:
        """Return the URL of the items behind consecutive points of a chart."""
        since = points[0].since
        if selection.reaches_back:
            since = min(point.since - datetime.timedelta(seconds=point.value or 0) for point in points)
        return self.to(since, points[-1].until, selection)

    def to(self, since: datetime.datetime, until: datetime.datetime, selection: Selection = _ALL, **more: str) -> str:
        """Return the URL of a period's items. The period widens to whole minutes."""
        start = f"since={_minute(since)}" if selection.has_start else ""
        end = f"until={_minute(until + datetime.timedelta(minutes=1) - datetime.timedelta.resolution)}"
        return f"{self.url}?{'&'.join(filter(None, (start, end, selection.query, urlencode({**self.kept, **more}))))}"


def _minute(at: datetime.datetime) -> str:
    return f"{at.astimezone(datetime.UTC):%Y-%m-%dT%H:%MZ}"
