"""A batch of thousands of items, while workers and the sweep change some of them and the keeper is killed."""

import random
import time
from collections import Counter
from itertools import batched
from threading import Event, Thread
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.maintenance.batch_task import carry_out
from fencewatch.workitems.protocol import Verb
from fencewatch.workitems.protocol.enqueue import NewItem
from tests.factories.batches import preview, standing, start
from tests.factories.items import HASH, JOB_TYPE, add_job_type, write_all
from tests.factories.people import add_person
from tests.fixtures.processes import StartProcess

KILLS = 10
MEMORY = 400 * 1024  # KiB


def enqueue(tenant: str, number: int) -> list[bytes]:
    """Enqueue so many items, and return their digests."""
    digests: list[bytes] = []
    for numbers in batched(range(number), 5_000):
        items = [
            NewItem(tenant_id=tenant, operation_id=f"op-{n}", payload_hash=HASH, payload_ref="ref", job_type=JOB_TYPE)
            for n in numbers
        ]
        digests += [made.op_digest for made in protocol.enqueue_many(items)]
    return digests


def work(maximum: int, over: Event, superuser: Any) -> None:
    """Complete some items, and let the leases of others run out, which the sweep then puts back into the queue."""
    worked, pauses = 0, random.Random(0)
    while worked < maximum and not over.is_set():
        claims = protocol.claim(job_type=JOB_TYPE, worker="host/1/aaaa", limit=10)
        worked += len(claims)
        write_all(Verb.COMPLETE, claims[:7], outcome_code="done")
        superuser.execute(
            "UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second' WHERE state = 'claimed'"
        )
        protocol.sweep()
        time.sleep(pauses.random() / 50)  # so that the changes meet the batch at different moments
    connections.close_all()


@pytest.mark.parametrize("number", [2_000, pytest.param(100_000, marks=pytest.mark.endurance)])
def test_each_item_is_changed_once_or_not_at_all_however_often_the_keeper_dies(
    number: int, tenants: tuple[str, str], start_process: StartProcess, cluster: Any, database: Any, superuser: Any
) -> None:
    ada = add_person("ada", tenants[0])
    add_job_type(target="A", max_attempts=1)
    digests = enqueue(tenants[0], number)
    superuser.execute("ANALYZE")
    batch = preview(ada, "abandon", digests)
    carry_out(seconds=600)  # examines the others
    start(ada, batch, speed=10_000, first=1)

    over = Event()
    with cluster.connect(database=database.name) as second:
        worker = Thread(target=work, args=(number // 10, over, second))
        worker.start()
        for kill in range(KILLS):
            keeper, _ = start_process("-m", "tests.faults.carrying_out")
            wait_until(superuser, batch, done=number * (kill + 1) // (KILLS + 3))
            keeper.kill()
        keeper, log = start_process("-m", "tests.faults.carrying_out")
        keeper.wait(timeout=1500)
        over.set()
        worker.join()

    assert standing(superuser, batch) == ("ended", "finished")
    assert int(log.read_text().rpartition("KiB:")[2]) < MEMORY
    results = Counter(dict(superuser.execute("SELECT result, count(*) FROM batch_item GROUP BY result").fetchall()))
    assert results.total() == number
    assert set(results) <= {"done", "changed"}
    assert results["changed"] >= number // 100
    entries = "SELECT outcome, count(*), count(DISTINCT op_digest) FROM audit_entry WHERE verb = 'abandon' GROUP BY 1"
    expected = {("applied", results["done"], results["done"]), ("changed", results["changed"], results["changed"])}
    assert set(superuser.execute(entries).fetchall()) == expected
    abandoned = (
        "SELECT count(*) FROM batch_item i JOIN work_item w USING (item_id)"
        " WHERE (i.result = 'done') = (w.state = 'failed_terminal' AND w.outcome_code = 'abandoned')"
    )
    assert superuser.execute(abandoned).fetchone() == (number,)


def wait_until(superuser: Any, batch: Any, *, done: int) -> None:
    """Wait until so many items had their turn, or all: then the batch begins with the first place again."""
    while True:
        found = superuser.execute(
            "SELECT at_place >= %s OR stage <> 'running' FROM batch WHERE batch_id = %s", [done, batch]
        ).fetchone()
        if found[0]:
            return
        time.sleep(0.01)  # between two looks at the table
