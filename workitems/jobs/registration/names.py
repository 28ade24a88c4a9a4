"""The database's memory of jobs' former names and of their arguments' defaults. See names.sql."""

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from fencewatch.workitems.db.statements import execute, fetch_all
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs.definition import JobType

_REMEMBER = "SELECT fencewatch.remember_job(%s, %s::text[], %s::jsonb)"
_NAMES = "SELECT fencewatch.names_of(u.name) FROM unnest(%s::text[]) WITH ORDINALITY AS u (name, place) ORDER BY place"


def remember(jobs: Iterable[JobType], *, using: str) -> None:
    """Store these jobs' former names and defaults, in the transaction that then registers the jobs.

    Raises: BadJobType if a job has taken a name that another one had.
    """
    ours = [job for job in jobs if job.name not in job.former_names]  # not the copies under former names
    for job in ours:
        if (job.former_names or job.defaults) and not job.name.endswith(" (drill)"):
            execute(_REMEMBER, [job.name, list(job.former_names), json.dumps(dict(job.defaults))], using=using)
    for fault in reused_names(ours, lambda statement, values: fetch_all(statement, values, using=using)):
        raise BadJobType(fault)


def reused_names(jobs: Sequence[JobType], query: Callable[[str, list[Any]], Sequence[Any]]) -> Iterator[str]:
    """Yield a message for each pair of jobs that the database knows as one renamed job. They would share their keys."""
    if len(jobs) < 2:
        return
    by_name = {job.name: job for job in jobs}
    for job, (names,) in zip(jobs, query(_NAMES, [list(by_name)]), strict=True):
        for name in names:
            if name > job.name and name in by_name and set(job.names).isdisjoint(by_name[name].names):
                yield (
                    f"{job.name} and {name} were names of one job, so they share their keys, and a call of one would"
                    " count as a repeat of the other. Give the new job a name that was never used."
                )
