"""
Measures what an old snapshot costs a worker. `make bench` prints the results.

Two databases do the same jobs. In one of them a report holds a snapshot from before the first job. The worker uses them
in turn, so that other load on the machine slows both equally.
"""

import time
from itertools import count, islice

import pytest

from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.jobs import AsyncWork, JobType, Target
from fencewatch.workitems.jobs.backfill import NewWork, backfill
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.worker.claim_cursor import ClaimCursor
from fencewatch.workitems.worker.runner import work_until_idle
from tests.factories.history import old_snapshot
from tests.factories.jobs import BODY, define
from tests.fixtures.cluster import Cluster, point_aliases_at

BEFORE = 300_000  # jobs under the snapshot before the first measurement
ROUNDS = 15
AT_LEAST = 0.9
# handlers at once, wake-ups in a round, jobs for each wake-up
CELLS = {"a backlog": (2_000, 1, 10_000), "one at a time": (1, 1, 300), "a wake-up for each job": (10, 40, 1)}

_numbers = count()


async def nothing(work: AsyncWork) -> str:
    return "done"


def work_off(job: JobType, lookout: ClaimCursor, concurrency: int, jobs: int) -> float:
    """Enqueue so many jobs, and return the seconds that the worker needs for them."""
    backfill(
        NewWork(tenant_id="north", operation_id=f"{number:08}", job_type=job.name, body=BODY)
        for number in islice(_numbers, jobs)
    )
    started = time.perf_counter()
    assert work_until_idle([job], seconds=600, concurrency=concurrency, lookout=lookout).total() == jobs
    return time.perf_counter() - started


@pytest.mark.bench
@pytest.mark.usefixtures("own_job_types")
def test_an_old_snapshot_costs_a_worker_at_most_a_tenth(cluster: Cluster) -> None:
    job = define(Target.E, nothing)
    found = []
    with cluster.database() as free, cluster.database() as held, old_snapshot(cluster, held):
        lookouts = {free.name: ClaimCursor(), held.name: ClaimCursor()}
        for database in (free, held):
            point_aliases_at(database.name)
            add_tenant(tenant_id="north", label="North")
            sync({job.name: job})
            work_off(job, lookouts[database.name], 2_000, BEFORE)
            database.superuser.execute("VACUUM ANALYZE")
        for cell, (concurrency, wake_ups, jobs) in CELLS.items():
            seconds = dict.fromkeys(lookouts, 0.0)
            for number in range(ROUNDS):
                for name in sorted(lookouts, reverse=number % 2 == 1):
                    point_aliases_at(name)
                    seconds[name] += sum(work_off(job, lookouts[name], concurrency, jobs) for _ in range(wake_ups))
            found.append(seconds[free.name] / seconds[held.name])
            rate = ROUNDS * wake_ups * jobs / seconds[free.name]
            print(f"{cell}: {rate:,.0f} jobs/s, and {found[-1]:.2f} of that under an old snapshot")
    assert min(found) >= AT_LEAST
