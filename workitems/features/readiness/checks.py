"""Runs the automatic readiness checks of job types. `controls.CHECKS` describes each one."""

from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.features.readiness import database_rules
from fencewatch.workitems.features.readiness.acknowledgement import acknowledged_late
from fencewatch.workitems.features.readiness.result import Result
from fencewatch.workitems.features.readiness.target_rules import at_target
from fencewatch.workitems.jobs.definition import JobType

CONCURRENCY = 8  # targets that are checked concurrently


def check(
    job_types: Iterable[JobType], *, stops: bool | None = None, using: str = "worker"
) -> Mapping[str, Mapping[str, Result]]:
    """Run all readiness checks for these job types, store the results, and return them by job type and check code.

    With `stops=True`, a job type is put on hold while one of its checks fails. `stops=False` ends such holds, and None
    leaves holds alone. Checks that test only the database run once, because they are the same for all job types.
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
    shared = {code: database_rules.run_check(one, using) for code, one in by_code.items()}
    clock = fetch_value("SELECT clock_timestamp()", using=using)
    with ThreadPoolExecutor(CONCURRENCY) as threads:
        at_targets = threads.map(lambda job: at_target(job, clock, using=using), jobs)
        found = {job.name: {**shared, **results} for job, results in zip(jobs, at_targets, strict=True)}
    keep = "SELECT fencewatch.keep_checks(%s, %s::text[], %s::boolean[], %s::text[], %s)"
    for name, results in sorted(found.items()):
        passed, says = [one.passed for one in results.values()], [one.says for one in results.values()]
        execute(keep, [name, list(results), passed, says, stops], using=using)
    return found
