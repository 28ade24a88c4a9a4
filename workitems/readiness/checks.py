"""Checks: what a machine can prove about job types, proved now. `controls.CHECKS` says what each one means."""

from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from django.db import connections

from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.readiness import database_rules
from fencewatch.workitems.readiness.acknowledgement import acknowledged_late
from fencewatch.workitems.readiness.result import Result
from fencewatch.workitems.readiness.target_rules import at_target

AT_ONCE = 8  # targets that are asked at the same time


def check(
    job_types: Iterable[JobType], *, stops: bool | None = None, using: str = "worker"
) -> Mapping[str, Mapping[str, Result]]:
    """Check these job types now, and keep the results. Returns them by job type and code.

    `stops`: put job types on hold while a check fails, or end such holds; None: leave holds as they are.

    Rules of the database are the same for every job type, and are tried once.
    """
    jobs = list(job_types)
    if not jobs:
        return {}
    by_code: dict[str, Callable[[str], Result]] = {
        "tenant_in_key": database_rules.tenant_in_key,
        "payload_bound": database_rules.payload_bound,
        "claimed_once": partial(database_rules.claimed_once, job_types=[job.name for job in jobs]),
        "late_write_refused": database_rules.late_write_refused,
        "guard_in_place": database_rules.guard_in_place,
        "attempts_end": database_rules.attempts_end,
        "acknowledged_late": acknowledged_late,
    }
    shared = {code: database_rules.answer_of(one, using) for code, one in by_code.items()}
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT clock_timestamp()")
        clock = cursor.fetchone()[0]
    with ThreadPoolExecutor(AT_ONCE) as threads:
        at_targets = threads.map(lambda job: at_target(job, clock, using=using), jobs)
        found = {job.name: {**shared, **results} for job, results in zip(jobs, at_targets, strict=True)}
    for name in sorted(found):
        _keep(name, found[name], stops=stops, using=using)
    return found


def _keep(job_type: str, results: Mapping[str, Result], *, stops: bool | None, using: str) -> None:
    columns: list[list[Any]] = [
        list(results),
        [one.passed for one in results.values()],
        [one.says for one in results.values()],
    ]
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT fencewatch.keep_checks(%s, %s::text[], %s::boolean[], %s::text[], %s)",
            [job_type, *columns, stops],
        )
