"""The data of a cause's page, which users with the same tenants share."""

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from fencewatch.dashboard.pages.overview.charts import last_hour
from fencewatch.dashboard.people.names import names_of
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.maintenance.late_tasks import cause_of_delay, recorded_runs
from fencewatch.workitems.queries.common.reading import Parts, in_parts, items_clock, stamp_of
from fencewatch.workitems.queries.common.rows import Row
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.queries.job_types.holds import TenantHold, in_force
from fencewatch.workitems.queries.overview.cause_details import BatchRun, CauseReader, Deed, Split
from fencewatch.workitems.queries.overview.causes import Cause, Waiting
from fencewatch.workitems.queries.overview.overview import causes_like
from fencewatch.workitems.queries.status.mirror import Status
from fencewatch.workitems.queries.trends.trends import Series, cause_series
from fencewatch.workitems.queries.work.next_step import Step, next_steps


@dataclass(frozen=True)
class FirstItem:
    """One of a cause's oldest items, with its next step."""

    row: Row
    step: Step | None


@dataclass(frozen=True, kw_only=True)
class Details:
    """A cause with all that its page shows. A part whose query timed out is empty."""

    cause: Waiting
    first: Sequence[FirstItem]
    series: Series | None
    chart_delay: str  # why the series is out of date, if it is
    splits: Sequence[Split]
    decisions: Sequence[Deed]
    requests: Sequence[Deed]
    batches: Sequence[BatchRun]
    paused_tenants: Sequence[TenantHold]
    provider_pause_until: datetime.datetime | None

    @property
    def leading(self) -> FirstItem | None:
        """The item whose step is the cause's: the oldest that needs a person, or else the oldest that waits."""
        with_step = [(one, one.step) for one in self.first if one.step]
        return min(with_step, key=lambda pair: not pair[1].verb)[0] if with_step else None

    @property
    def people(self) -> list[int | None]:
        """The ids of the users whom the page names."""
        deeds = (*self.decisions, *self.requests, *self.batches)
        pausers = (self.cause.facts.held_by, *(hold.by for hold in self.paused_tenants))
        return [*self.cause.people, *(deed.person for deed in deeds), *pausers]

    @property
    def shown(self) -> tuple[object, ...]:
        """The values that the page displays, which are hashed to detect changes."""
        first = [(one.row.digest, one.row.since, one.step) for one in self.first]
        pauses = (self.cause.facts.held_until, self.paused_tenants, self.provider_pause_until)
        deeds = (self.decisions, self.requests, self.batches)
        return self.cause.shown, first, self.series, self.chart_delay, self.splits, deeds, pauses


@dataclass(frozen=True, kw_only=True)
class CauseSnapshot:
    """The query results for one cause's page. `drawn` caches the rendered HTML by time zone."""

    at: datetime.datetime
    details: Details | None = None  # None if no item has the cause
    is_divided: bool = False  # the address names several causes of an attached table
    left_out: tuple[str, ...] = ()
    names: Mapping[int, str] = field(default_factory=dict)
    stamp: str = ""
    drawn: dict[str, str] = field(default_factory=dict)


def cause_snapshot(scope: Scope, named: Cause, mirror: Status | None) -> CauseSnapshot:
    """Read a cause's page for the tenants in `scope`. `mirror` is the status of an attached table."""
    at = items_clock()
    with in_parts() as parts:
        meant = _meant(named, causes_like(scope, named, at=at, parts=parts))
        details = None
        if len(meant) == 1:
            is_cut = mirror and mirror.misses(named.state, named.facts.name)
            cause = replace(meant[0], is_cut=True) if is_cut else meant[0]
            details = _details(CauseReader(scope, cause, at), parts, lacks=mirror.lacks if mirror else {})
    return CauseSnapshot(
        at=at,
        details=details,
        is_divided=len(meant) > 1,
        left_out=parts.left_out,
        names=dict(names_of(details.people)) if details else {},
        stamp=stamp_of(at, details and details.shown, parts.left_out, bucket_seconds=60),
    )


def _meant(named: Cause, alike: Sequence[Waiting]) -> list[Waiting]:
    """Return the cause that an address names. In an attached table, one without an error names those of each error."""
    same = [one for one in alike if one.identity == named.identity]
    if same or named.fault or not is_mirror():
        return same
    return [one for one in alike if one.fault or not named.because]


def _details(reader: CauseReader, parts: Parts, *, lacks: Mapping[str, bool]) -> Details:
    cause, can, name = reader.cause, abilities(), reader.cause.facts.name
    first = parts.read("the first items and the next step", lambda: _first(reader)) or ()
    series, delay = parts.read("the chart", lambda: _series(reader)) or (None, "")
    tenants = None if lacks.get("tenant_id") else parts.read("the tenants", reader.by_tenant)
    workers, decisions = parts.read("workers and decisions", reader.history) or (None, ())
    if lacks.get("lease_owner"):
        workers = None
    pauses = parts.read("pauses", in_force) if can.pause else None
    of_tenants = pauses.of_tenants if pauses else ()
    by_provider = pauses.by_providers.get(name) if pauses else None
    return Details(
        cause=cause,
        first=first,
        series=series,
        chart_delay=delay,
        splits=[split for split in (tenants, reader.by_error(), workers) if split and split.shares],
        decisions=decisions,
        requests=parts.read("requests", reader.requests) or (),
        batches=parts.read("its batches", reader.batches) or (),
        paused_tenants=[hold for hold in of_tenants if hold.job_type == name and hold.tenant in cause.of_tenants],
        provider_pause_until=by_provider[1] if by_provider else None,
    )


def _first(reader: CauseReader) -> list[FirstItem]:
    rows = reader.first_items()
    steps = next_steps(rows)
    return [FirstItem(row, steps.get(row.digest)) for row in rows]


def _series(reader: CauseReader) -> tuple[Series, str]:
    """Return the cause's items over time, and why that is out of date, if it is."""
    scope, cause, at = reader.scope, reader.cause, reader.at
    series = cause_series(scope, {cause.identity: cause.since}, at=at)[cause.identity]
    rollups = last_hour(scope, at=at).rollups
    is_late = rollups.is_late and rollups.recorded_until is not None
    return series, cause_of_delay(recorded_runs(), at=at) if is_late else ""
