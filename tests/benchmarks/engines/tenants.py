"""Fencewatch with `BENCH_TENANTS` tenants and one job type, of type C, for tests/benchmarks/fairness.py.

The task `nothing` has the concurrency of the comparison's type C. The task `call` has the default concurrency.
`BENCH_JOB_TYPE` renames the job type, for a second worker that takes nothing of the backlog.
"""

import asyncio
import json
import os
import random
import sys
import time
from functools import partial

from django.core.management import call_command, load_command_class
from django.db import connections

from fencewatch import __version__
from fencewatch.workitems.jobs import AsyncWork, Target, job_type
from tests.benchmarks.engines import fencewatch, program

TENANTS = [f"tenant-{number}" for number in range(int(os.environ["BENCH_TENANTS"]))]
JOB_TYPE = os.environ.get("BENCH_JOB_TYPE", "bench.shared")
MAKES_CALLS = sys.argv[1:] == ["work", "call"]


@job_type(JOB_TYPE, target=Target.C, key=fencewatch.KEY, **fencewatch.ASKED)
async def shared(work: AsyncWork) -> str:
    async with work.effect():
        program.count(work.payload)
        if MAKES_CALLS:
            await asyncio.sleep(program.CALL_SECONDS)
    return "done"


def enqueue(task: str, batches: program.Batches) -> None:
    """Enqueue each job for a random tenant; not for the first, if there are others."""
    from fencewatch.workitems.jobs.backfill import NewWork, backfill

    connections["worker"].ensure_connection()
    for batch in batches:
        backfill(
            NewWork(
                tenant_id=random.choice(TENANTS[1:] or TENANTS),
                operation_id=f"{time.time_ns():x}",
                job_type=JOB_TYPE,
                body=json.dumps(payload).encode(),
            )
            for payload in batch
        )


def work(task: str) -> None:
    options = {} if MAKES_CALLS else {"concurrency": fencewatch.USUAL_CONCURRENCY}
    call_command(load_command_class("fencewatch.workitems", "worker"), **options)


if __name__ == "__main__":
    fencewatch.set_up()
    program.main(__version__, prepare=partial(fencewatch.prepare, TENANTS), enqueue=enqueue, work=work)
