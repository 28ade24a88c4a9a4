"""Type A with `together`: the handler writes for many items in one transaction."""

from collections.abc import Callable, Sequence
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems.errors import BadJobType, Terminal
from fencewatch.workitems.jobs import JobType, Target, Work
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one, work_until_idle
from tests.factories.items import row
from tests.factories.jobs import define, define_and_sync, enqueue, state_and_outcome

MANY = 8


@pytest.fixture
def effects(superuser: Any) -> Callable[[], list[tuple[str, int]]]:
    """Returns each operation in the business table, and how many items its transaction had."""
    superuser.execute("CREATE TABLE effect (operation_id text)")
    superuser.execute("GRANT INSERT ON effect TO fencewatch_worker")
    return lambda: sorted(
        superuser.execute("SELECT operation_id, count(*) OVER (PARTITION BY xmin::text) FROM effect").fetchall()
    )


def write(works: Sequence[Work]) -> str:
    with connections["default"].cursor() as cursor:
        cursor.executemany("INSERT INTO effect VALUES (%s)", [[work.operation_id] for work in works])
    return "written"


def define_together(handler: Callable[[Sequence[Work]], str] = write, **overrides: Any) -> JobType:
    return define_and_sync(Target.A, handler, together=True, **overrides)  # type: ignore[arg-type]


def fill(tenant: str, job: JobType) -> None:
    for place in range(MANY):
        enqueue(tenant, f"op-{place}", job=job)


def test_items_share_one_transaction(tenants: tuple[str, str], effects: Callable[[], Any]) -> None:
    job = define_together()
    fill(tenants[0], job)
    assert work_until_idle([job], seconds=60, concurrency=MANY) == {ClaimOutcome.COMPLETED: MANY}
    assert effects() == [(f"op-{place}", MANY) for place in range(MANY)]


def test_if_one_item_fails_the_others_still_run_each_by_itself(
    tenants: tuple[str, str], effects: Callable[[], Any]
) -> None:
    def refuses_one(works: Sequence[Work]) -> str:
        write(works)
        if any(work.operation_id == "op-3" for work in works):
            raise Terminal("closed")
        return "written"

    job = define_together(refuses_one)
    fill(tenants[0], job)
    assert work_until_idle([job], seconds=60, concurrency=MANY) == {
        ClaimOutcome.COMPLETED: MANY - 1,
        ClaimOutcome.FAILED: 1,
    }
    assert state_and_outcome(tenants[0], "op-3") == ("failed_terminal", "closed")
    assert effects() == [(f"op-{place}", 1) for place in range(MANY) if place != 3]


def test_an_unreadable_payload_is_not_handed_to_the_handler(
    tenants: tuple[str, str], effects: Callable[[], Any]
) -> None:
    job = define_together()
    fill(tenants[0], job)
    enqueue(tenants[0], "odd", job=job, body=b"{")
    work_until_idle([job], seconds=60, concurrency=MANY + 1)
    assert row(tenants[0], "odd")["state"] == "quarantined"
    assert effects() == [(f"op-{place}", MANY) for place in range(MANY)]


def test_an_item_that_was_taken_over_is_left_out(
    tenants: tuple[str, str], superuser: Any, effects: Callable[[], Any]
) -> None:
    def loses_one(works: Sequence[Work]) -> str:
        return write(works)

    job = define_together(loses_one)
    fill(tenants[0], job)
    taken: list[str] = []

    class Store:
        """Another worker takes the last item while the payloads of the others are read."""

        def get(self, **whose: Any) -> bytes:
            if not taken:
                taken.append("op-7")
                superuser.execute(
                    "UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second'"
                    " WHERE operation_id = 'op-7'"
                )
                ran = run_one(job, worker="other")
                assert ran is not None
                assert ran.claim.operation_id == "op-7"
            return b'{"version": 1, "amount": 250}'

    ended = work_until_idle([job], seconds=60, concurrency=MANY, store=Store())  # type: ignore[arg-type]
    assert ended == {ClaimOutcome.COMPLETED: MANY - 1, ClaimOutcome.LOST: 1}
    assert [operation for operation, _ in effects()] == [f"op-{place}" for place in range(MANY)]


def test_only_items_of_type_a_can_share_a_transaction() -> None:
    with pytest.raises(BadJobType, match="together is for target A only"):
        define(Target.C, together=True)
