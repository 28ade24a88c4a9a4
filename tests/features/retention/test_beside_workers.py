"""A million due items are removed while workers run at full speed, and cost them less than a tenth of it."""

import statistics
import threading
import time
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems.conf.work_settings import RETAIN_EVERY_SECONDS
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.features.retention.rules import Rule, set_rule
from fencewatch.workitems.jobs.backfill import NewWork, backfill
from fencewatch.workitems.states import Target
from fencewatch.workitems.worker.attempt import ClaimOutcome
from fencewatch.workitems.worker.runner import work_until_idle
from tests.factories.items import guard_off
from tests.factories.jobs import BODY, define_and_sync
from tests.factories.many_items import fill

DUE = 1_000_000
WINDOW_SECONDS = 60
ITEMS = 20_000  # a worker finishes them well within the window
ROUNDS = 8
AT_LEAST = 0.9


@pytest.mark.bench
@pytest.mark.usefixtures("own_job_types")
def test_retention_costs_workers_less_than_a_tenth(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.E, lambda work: "done")
    fill(superuser, rows=DUE, types=(job.name,))
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET updated_at = updated_at - interval '400 days', payload_ref = operation_id"
        )
        superuser.execute("DELETE FROM work_item WHERE state NOT IN ('succeeded', 'failed_terminal')")
        superuser.execute(
            "INSERT INTO payload (tenant_id, payload_ref, body) SELECT tenant_id, payload_ref, '{}' FROM work_item"
        )
    superuser.execute("VACUUM ANALYZE")
    set_rule(Rule(kind="work", keep_days=30, state="succeeded"), reason="test")
    rates: dict[bool, list[float]] = {False: [], True: []}
    for number in range(ROUNDS):
        for beside in (number % 2 == 0, number % 2 == 1):
            enqueue(tenants[0], job.name, f"{number}-{beside}")
            rates[beside].append(items_a_second(job, beside=beside))
        print(f"alone {rates[False][-1]:6.0f}/s  beside retention {rates[True][-1]:6.0f}/s")
    ratio = statistics.median(mine / alone for mine, alone in zip(rates[True], rates[False], strict=True))
    (buried,) = superuser.execute("SELECT count(*) FROM tombstone").fetchone()
    print(f"{ratio:.2f} of the speed; {buried:,} tombstones meanwhile")
    assert buried > 1_000
    assert ratio >= AT_LEAST


def enqueue(tenant_id: str, job_type: str, name: str) -> None:
    new = (
        NewWork(tenant_id=tenant_id, operation_id=f"{name}-{number}", job_type=job_type, body=BODY)
        for number in range(ITEMS)
    )
    assert backfill(new).enqueued == ITEMS


def items_a_second(job: Any, *, beside: bool) -> float:
    """How many items a worker ends in a second, with or without a keeper that removes old ones."""
    over = threading.Event()

    def keep() -> None:
        while not over.wait(RETAIN_EVERY_SECONDS):
            tasks.retain()
        connections.close_all()

    keeper = threading.Thread(target=keep)
    if beside:
        keeper.start()
    started = time.monotonic()
    ended = work_until_idle([job], seconds=WINDOW_SECONDS, concurrency=50)
    seconds = time.monotonic() - started
    over.set()
    if beside:
        keeper.join()
    assert ended == {ClaimOutcome.COMPLETED: ITEMS}
    return ITEMS / seconds
