"""The schedules of periodic jobs, with their last and next times. The dashboard needs none of their code for this."""

import datetime
import json
from collections.abc import Iterable
from dataclasses import dataclass, replace
from zoneinfo import ZoneInfo

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.periodic.schedule_history import ScheduleHistory, Skip
from fencewatch.workitems.jobs.schedule import LATE, Schedule
from fencewatch.workitems.queries.common.job_facts import JobFacts

_SCHEDULES = """
    SELECT j.job_type, j.schedule ->> 'cron', j.schedule ->> 'timezone', j.schedule ->> 'tenants', j.last_at, j.problem,
           h.changes::text, greatest(h.closed_until, j.last_at), h.skipped::text
      FROM fencewatch.periodic_jobs() j
      JOIN fencewatch.schedule_histories() h ON h.job_type = j.job_type
     WHERE j.job_type = j.job
"""


@dataclass(frozen=True, kw_only=True, slots=True)
class ScheduleFacts:
    """A periodic job's schedule and progress. The times are in its zone, if this host knows that."""

    cron: str
    timezone: str
    tenants: str  # `one`, `named` or `all`
    problem: str | None  # `tenant_needed` or `unknown_tenant`
    last_at: datetime.datetime | None  # the last scheduled time that was enqueued
    next_at: datetime.datetime | None = None  # None: this host cannot compute it
    missed_at: datetime.datetime | None = None  # the latest scheduled time, if it is overdue and not enqueued
    skips: tuple[Skip, ...] = ()  # the times that workers last reported as skipped


def schedules(job_types: Iterable[JobFacts], at: datetime.datetime) -> dict[str, ScheduleFacts]:
    """Return the schedule of each periodic job type by its present name, as of the database's time `at`."""
    if not any(facts.schedule for facts in job_types):
        return {}
    return {name: _facts(*row, at=at) for name, *row in fetch_all(_SCHEDULES, using=DASHBOARD)}


def _facts(
    cron: str,
    timezone: str,
    tenants: str,
    last_at: datetime.datetime | None,
    problem: str | None,
    changes: str,
    done_until: datetime.datetime | None,
    skipped: str | None,
    *,
    at: datetime.datetime,
) -> ScheduleFacts:
    schedule = Schedule(cron=cron, timezone=timezone)
    skips = tuple(map(Skip.of_row, json.loads(skipped or "[]")))
    facts = ScheduleFacts(cron=cron, timezone=timezone, tenants=tenants, problem=problem, last_at=last_at, skips=skips)
    if not schedule.is_readable:
        return facts
    zone = ZoneInfo(timezone)
    next_at = schedule.next_after(at)
    missed_at = ScheduleHistory(schedule, json.loads(changes), now=at - LATE).latest(after=done_until)
    return replace(
        facts,
        last_at=last_at and last_at.astimezone(zone),
        next_at=next_at and next_at.astimezone(zone),
        missed_at=missed_at and missed_at.astimezone(zone),
        skips=tuple(replace(one, first=one.first.astimezone(zone), last=one.last.astimezone(zone)) for one in skips),
    )
