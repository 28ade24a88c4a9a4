"""Type A: a condition on the business row stops a duplicate that no fence can see."""

from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems.jobs import Target, Terminal, Work
from fencewatch.workitems.worker.runner import run_one
from tests.factories.jobs import define_and_sync, enqueue, state_and_outcome


def refund(work: Work) -> str:
    with connections[work.using].cursor() as cursor:
        cursor.execute("INSERT INTO credit_note VALUES (%s)", [work.operation_id])
        cursor.execute("UPDATE invoice SET status = 'refunded' WHERE status = 'paid'")
        if not cursor.rowcount:
            raise Terminal("not_paid")
    return "refunded"


@pytest.mark.usefixtures("own_job_types")
def test_a_status_guard_stops_a_second_refund_that_has_a_valid_fence(tenants: tuple[str, str], superuser: Any) -> None:
    superuser.execute(
        "CREATE TABLE invoice AS SELECT 'paid' AS status; CREATE TABLE credit_note (operation_id text);"
        " GRANT SELECT, INSERT, UPDATE ON invoice, credit_note TO fencewatch_worker"
    )
    job = define_and_sync(Target.A, refund)
    for operation in ("first", "second"):
        enqueue(tenants[0], operation, job=job)
        run_one(job)
    assert state_and_outcome(tenants[0], "first") == ("succeeded", "refunded")
    assert state_and_outcome(tenants[0], "second") == ("failed_terminal", "not_paid")
    assert superuser.execute("SELECT operation_id FROM credit_note").fetchall() == [("first",)]
