"""Periodic jobs that run once a year, on a day that is always months away from today."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

from fencewatch.workitems.features.periodic.periodic_jobs import PeriodicJob
from tests.factories.deploys import Release, release, start

NAME = "billing.close_year"
LAST = (datetime.now(UTC) - timedelta(days=180)).replace(day=15, hour=0, minute=0, second=0, microsecond=0)
LAST_KEY = f"{LAST:%FT%TZ}"
ON_THE_DAY = f"{LAST.day} {LAST.month} *"  # the last three fields of a schedule
YEARLY = f"0 0 {ON_THE_DAY}"
_BACK_DATE = """
    UPDATE periodic_job
       SET since = since - %(by)s::interval,
           earlier = (SELECT jsonb_agg(e || jsonb_build_object(
                                 'since', (e ->> 'since')::timestamptz - %(by)s::interval))
                        FROM jsonb_array_elements(earlier) e)
"""


def nothing(work: Any, days: int = 1) -> None:
    pass


def deploy(function: Callable[..., Any] = nothing, name: str = NAME, **options: Any) -> Release:
    """Start a worker whose only job is periodic, and return its code."""
    code = release(function, name, **{"cron": YEARLY, **options})
    start(code, "host/1/aaaa")
    return code


def years_go_by(superuser: Any, by: str = "3 years") -> None:
    """Make the schedules and the tenants older, as if no worker had run since."""
    superuser.execute(_BACK_DATE, {"by": by})
    superuser.execute("UPDATE tenant SET created_at = created_at - %s::interval", [by])


def tick(code: Release, name: str = NAME) -> None:
    """Enqueue what is due, as a worker does that has just started."""
    PeriodicJob(code[name]).enqueue_due()
