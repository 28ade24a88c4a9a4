"""Periodic jobs whose last scheduled time, the latest New Year, lies in the past."""

from collections.abc import Callable
from typing import Any

from fencewatch.workitems.features.periodic.periodic_jobs import PeriodicJob
from tests.factories.deploys import Release, release, start

NAME = "billing.close_year"
YEARLY = "0 0 1 1 *"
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


def new_year(superuser: Any) -> str:
    """The key of the latest New Year in UTC, by the database's clock."""
    (year,) = superuser.execute("SELECT extract(year FROM now() AT TIME ZONE 'UTC')").fetchone()
    return f"{year}-01-01T00:00:00Z"


def tick(code: Release, name: str = NAME) -> None:
    """Enqueue what is due, as a worker does that has just started."""
    PeriodicJob(code[name]).enqueue_due()
