"""The overview's data: one snapshot of each shard, and their merger."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from fencewatch.dashboard.pages.overview.charts import Hour, cause_charts, last_hour
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.services import merging
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.current_database import shown_name
from fencewatch.workitems.features.alerting.notifications.descriptions import OF_SCANS
from fencewatch.workitems.features.alerting.notifications.health import (
    health_problems,
    is_suspended,
    problems_outside_work_table,
)
from fencewatch.workitems.features.readiness.attestations import expiring
from fencewatch.workitems.maintenance.late_tasks import COUNT, cause_of_delay, late_tasks, recorded_runs
from fencewatch.workitems.models import NoticeChannel
from fencewatch.workitems.queries.batches.stuck_batches import stuck_batches
from fencewatch.workitems.queries.common.reading import Parts, in_parts, select, stamp_of
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.queries.overview.cause_history import Key
from fencewatch.workitems.queries.overview.cause_steps import oldest_steps
from fencewatch.workitems.queries.overview.key_records import ending_keys
from fencewatch.workitems.queries.overview.late_outcomes import with_open_doubles
from fencewatch.workitems.queries.overview.overview import Overview, overview
from fencewatch.workitems.queries.status import mirror
from fencewatch.workitems.queries.trends import trends
from fencewatch.workitems.queries.trends.flow import Flow, recent_flow
from fencewatch.workitems.queries.work.double_effects import open_doubles
from fencewatch.workitems.queries.work.next_step import Step


@dataclass(frozen=True, kw_only=True)
class Snapshot:
    """The overview's data, cached for users with the same tenants. `drawn` caches the HTML rendered from it."""

    overview: Overview
    warnings: list[dict[str, Any]]  # one entry per shard
    hour: Hour | None  # None if its query timed out
    charts: Mapping[tuple[str, Key], str]  # by shard and cause
    steps: Mapping[tuple[str, Key], Step]  # of the oldest items, likewise
    delays: Mapping[str, str]  # why the `rates` or the `charts` are out of date, if they are
    names: dict[int, str]
    stamp: str
    flow: Flow | None = None  # of an attached table, unless its query timed out
    drawn: dict[object, str] = field(default_factory=dict)


def snapshot(scope: Scope) -> Snapshot:
    """Read the current shard's overview for the tenants in `scope`."""
    summary, database = overview(scope), shown_name()
    status = mirror.status_if_any()
    summary = status.corrected(summary) if status else summary
    first_seen = {cause.identity: cause.since for cause in summary.causes}
    with in_parts() as parts:
        warnings = _warnings(scope, summary, parts)
        runs = parts.read("late tasks", recorded_runs) or {}
        flow = None
        if status:
            flow = parts.read("the finished jobs", lambda: recent_flow(scope, at=summary.at, unseen=status.unseen))
        hour = parts.read("the charts", lambda: last_hour(scope, at=summary.at))
        charts = hour and parts.read("the causes' charts", lambda: cause_charts(scope, first_seen, hour))
        steps = parts.read("the next steps", lambda: oldest_steps(summary.causes, at=summary.at)) or {}
    warnings |= {
        "database": database,
        "tasks": late_tasks(runs, at=summary.at),
        "left_out": summary.left_out + parts.left_out,
    }
    if status:  # its banner is on every page
        warnings["problems"] = [one for one in warnings["problems"] or () if one.kind not in OF_SCANS]
    if is_suspended(warnings["problems"] or ()):  # a banner reports it; other warnings would mislead
        warnings |= {"is_suspended": True, "problems": (), "silent": [], "late": None, "tasks": (), "batches": ()}
        summary = replace(summary, causes=())  # nobody can act on them now; the tiles still count their items
    run, rollups = runs.get(COUNT), hour and hour.rollups
    is_first_minute = rollups and rollups.recorded_until is None and run and run.is_recent(summary.at) and not run.error
    delays = {
        name: cause_of_delay(runs, at=summary.at) + (f" in {database}" if database else "")
        for name, figures in (("rates", summary.rates), ("charts", None if is_first_minute else rollups))
        if figures and figures.is_late
    }
    return Snapshot(
        overview=summary,
        warnings=[warnings],
        hour=hour,
        flow=flow,
        charts={(database, key): one for key, one in (charts or {}).items()},
        steps={(database, key): one for key, one in steps.items()},
        delays=delays,
        names=dict(names_of(person for cause in summary.causes for person in cause.people)),
        stamp=stamp_of(
            summary.at,
            summary.stamp,
            warnings,
            delays,
            steps,
            rollups and rollups.recorded_until,
            flow and flow.counted_until,
            bucket_seconds=60,
        ),
    )


def merged(parts: Sequence[Snapshot]) -> Snapshot:
    """Merge the shards' snapshots."""
    if len(parts) == 1:
        return parts[0]
    summary = merging.overviews([part.overview for part in parts])
    hours = [part.hour.rollups for part in parts if part.hour]
    return Snapshot(
        overview=summary,
        warnings=[*parts[0].warnings, *(_shard_specific(one) for part in parts[1:] for one in part.warnings)],
        hour=Hour.of(trends.merged(hours)) if len(hours) == len(parts) else None,
        charts={key: one for part in parts for key, one in part.charts.items()},
        steps={key: one for part in parts for key, one in part.steps.items()},
        delays={name: why for part in reversed(parts) for name, why in part.delays.items()},
        names={number: name for part in parts for number, name in part.names.items()},
        stamp=stamp_of(summary.at, [part.stamp for part in parts], bucket_seconds=60),
    )


def _warnings(scope: Scope, summary: Overview, parts: Parts) -> dict[str, Any]:
    tenants = None if scope.sees_all else list(scope.tenants)
    wrong = parts.read("which work is late", lambda: health_problems(scope))
    both = parts.read("outcomes that were not sent", lambda: with_open_doubles(tenants))
    late, doubles = both or (None, parts.read("what happened twice", lambda: open_doubles(tenants, using=DASHBOARD)))
    return {
        "problems": parts.read("whether workers run", problems_outside_work_table) if wrong is None else wrong,
        "doubles": doubles or (),
        "silent": parts.read("failing notifications", _failing_channels) or [],
        "late": late,
        "batches": parts.read("batches that do not move", stuck_batches) or (),
        "ending_keys": parts.read("key records", lambda: ending_keys(scope, at=summary.at)) or (),
        "statements": parts.read("expiring attestations", lambda: expiring(at=summary.at)),
    }


def _shard_specific(warnings: dict[str, Any]) -> dict[str, Any]:
    """Return a shard's warnings without those about job types, which are the same on every shard."""
    return warnings | {"statements": None, "ending_keys": [key for key in warnings["ending_keys"] if key.is_over]}


def _failing_channels() -> list[Any]:
    """Return the channels whose last delivery in the past day failed, longest failing first."""
    failing = "WHERE i.failing_since IS NOT NULL AND i.tried_at > (SELECT clock_timestamp()) - interval '1 day'"
    found = select(NoticeChannel, f"{failing} ORDER BY i.failing_since, i.channel", {})
    return [{"channel": one.channel, "failing_since": one.failing_since, "failure": one.failure} for one in found]
