"""The schedules of periodic jobs, with their last and next times. The dashboard needs none of their code for this."""

import datetime
from collections.abc import Iterable
from dataclasses import dataclass
from zoneinfo import ZoneInfo

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.jobs.schedule import LATE, Schedule
from fencewatch.workitems.queries.job_facts import JobFacts

_SCHEDULES = """
    SELECT j.job_type, j.schedule ->> 'cron', j.schedule ->> 'timezone', j.schedule ->> 'tenants', j.since, j.last_at,
           j.problem
      FROM fencewatch.periodic_jobs() j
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


def schedules(job_types: Iterable[JobFacts], at: datetime.datetime) -> dict[str, ScheduleFacts]:
    """Return the schedule of each periodic job type by its present name, as of the database's time `at`."""
    if not any(facts.schedule for facts in job_types):
        return {}
    return {name: _facts(*row, at=at) for name, *row in fetch_all(_SCHEDULES, using=DASHBOARD)}


def _facts(
    cron: str,
    timezone: str,
    tenants: str,
    since: datetime.datetime,
    last_at: datetime.datetime | None,
    problem: str | None,
    *,
    at: datetime.datetime,
) -> ScheduleFacts:
    from cronsim import CronSimError  # only installations with a periodic job load it

    schedule = Schedule(cron=cron, timezone=timezone)
    try:
        times = {
            "last_at": last_at,
            "next_at": schedule.next_after(at),
            "missed_at": schedule.latest(since=max(since, last_at or since), until=at - LATE),
        }
        local = {name: time and time.astimezone(ZoneInfo(timezone)) for name, time in times.items()}
    except (CronSimError, LookupError):  # the workers have a newer parser or time zone database
        local = {"last_at": last_at}
    return ScheduleFacts(cron=cron, timezone=timezone, tenants=tenants, problem=problem, **local)
