"""One intent is one operation: it is stored with the producer's own writes, and its key is never used for another."""

from typing import Any

from django.db import connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import Target, Work
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.states import State
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories import jobs
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, make_item, row

COUNTS = """
SELECT (SELECT count(*) FROM refund_request), (SELECT count(*) FROM shop_event),
       (SELECT count(*) FROM work_item), (SELECT count(*) FROM work_event WHERE verb = 'enqueue')
"""


def test_item_history_business_write_and_the_producers_event_are_one_commit(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    superuser.execute(
        "CREATE TABLE refund_request (id int); CREATE TABLE shop_event (name text);"
        " GRANT INSERT ON refund_request, shop_event TO fencewatch_worker"
    )
    for commits in (False, True):
        with transaction.atomic(using="worker"), connections["worker"].cursor() as cursor:
            cursor.execute("INSERT INTO refund_request VALUES (7)")
            assert enqueue(tenants[0], "refund-7").outcome is Answer.ENQUEUED
            cursor.execute("INSERT INTO shop_event VALUES ('refund requested')")
            assert superuser.execute(COUNTS).fetchone() == (0, 0, 0, 0)
            transaction.set_rollback(not commits, using="worker")
        assert superuser.execute(COUNTS).fetchone() == (int(commits),) * 4


def test_two_intents_with_one_payload_both_run_and_two_deliveries_of_one_run_once(
    tenants: tuple[str, str], own_job_types: None
) -> None:
    ran: list[tuple[str, str]] = []

    def refund(work: Work) -> str:
        with work.effect():
            ran.append((work.operation_id, work.identity_key))
        return "refunded"

    job = jobs.define_and_sync(Target.C, refund)
    for intent in ("refund-1", "refund-1", "refund-2", "refund-1"):
        jobs.enqueue(tenants[0], intent, job=job)
        while done := run_one(job):
            assert done.ended == ClaimOutcome.COMPLETED
    (first, first_key), (second, second_key) = ran
    assert (first, second) == ("refund-1", "refund-2")
    assert first_key != second_key, "the provider would drop the second refund as a repeat"


def test_the_key_of_a_failed_item_takes_no_other_payload_and_runs_nothing_again(tenants: tuple[str, str]) -> None:
    add_job_type()
    make_item(State.FAILED_TERMINAL, tenants[0])
    failed, corrected = row(tenants[0]), {"payload_hash": b"\x01" * 32, "payload_ref": "corrected"}

    assert enqueue(tenants[0], **corrected).outcome is Answer.CONFLICT
    again = enqueue(tenants[0])
    assert (again.outcome, again.state, again.outcome_code) == (Answer.REPLAY, State.FAILED_TERMINAL, "refused")
    assert row(tenants[0]) == failed

    assert enqueue(tenants[0], "op-2", **corrected).outcome is Answer.ENQUEUED
    assert [claim.operation_id for claim in protocol.claim(job_type=JOB_TYPE, worker="w", limit=2)] == ["op-2"]
