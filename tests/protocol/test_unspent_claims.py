"""Claims that cost no attempt: which they are at target D, and how long their items wait."""

from datetime import timedelta
from typing import Any

from fencewatch.workitems import protocol
from fencewatch.workitems.states import State
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, let_leases_run_out, make_item, row


def test_an_item_waits_five_minutes_at_most_after_an_outage(tenants: tuple[str, str]) -> None:
    add_job_type(backoff_seconds=3_600)
    protocol.release(make_item(State.CLAIMED, tenants[0], "outage"), away="payloads")
    protocol.release(make_item(State.CLAIMED, tenants[0], "error"))
    outage, error = row(tenants[0], "outage"), row(tenants[0], "error")
    assert outage["available_at"] - outage["updated_at"] <= timedelta(minutes=5)
    assert error["available_at"] - error["updated_at"] > timedelta(minutes=5)


def test_an_item_of_target_d_from_a_batch_is_swept_and_not_taken_over(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(target="D", max_attempts=1)
    enqueue(tenants[0])
    protocol.begin(*protocol.claim(job_type=JOB_TYPE, worker="first", limit=10))
    let_leases_run_out(superuser)
    assert protocol.claim(job_type=JOB_TYPE, worker="second") == []
    assert protocol.sweep().unknown == 1


def test_an_item_that_ran_beside_others_is_swept_once_its_target_is_d(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(max_attempts=1)
    enqueue(tenants[0])
    protocol.begin(*protocol.claim(job_type=JOB_TYPE, worker="first", limit=10))
    let_leases_run_out(superuser)
    assert protocol.sweep().unknown == 0
    add_job_type(target="D", max_attempts=1)
    assert protocol.sweep().unknown == 1
