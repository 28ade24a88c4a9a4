"""The producer and the keeper of `make sizing`. The worker and the job types are in load/engine.py."""

import json
import sys
import time
from itertools import count, islice

from django.core.management import call_command

from tests.benchmarks.load import engine, program


def produce() -> None:
    """For each line `TASK ITEMS BATCH RATE`, enqueue so many items, and answer. The rate is in items a second."""
    from fencewatch.workitems.jobs.producer import Call, submit

    numbers = count()
    for line in sys.stdin:
        task, *rest = line.split()
        items, batch, rate = map(int, rest)
        began = time.monotonic()
        for step in range(items // batch):
            time.sleep(max(0, began + step * batch / rate - time.monotonic()))
            calls = [
                Call(operation_id=f"{n:036}", job_type=f"bench.{task}", body=json.dumps(program.payload()).encode())
                for n in islice(numbers, batch)
            ]
            submit(calls, tenant=engine.TENANTS[step % 2], using="worker")
        program.answer()


if __name__ == "__main__":
    engine.set_up()
    if sys.argv[1] == "producer":
        produce()
    else:
        program.answer()
        call_command("keeper")
