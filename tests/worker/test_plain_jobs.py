"""A plain `@job` starts with one write, its stamp."""

from functools import wraps
from typing import Any

import pytest
from django.db import OperationalError

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import Target, Work
from fencewatch.workitems.jobs.functions.function_handler import handler_of
from fencewatch.workitems.jobs.stores import payload_store
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import State
from fencewatch.workitems.worker.attempt import carry_out
from tests.factories.items import row
from tests.factories.jobs import define_and_sync, enqueue, state_and_outcome


def steps_of(tenant: str, *, is_wrapped: bool = False, is_late: bool = False, fails: Verb | None = None) -> list[str]:
    """Run a plain job, and return its writes and the call of its function in their order."""
    steps: list[str] = []
    handler = handler_of(lambda work, **_: steps.append("function"), Target.D)

    def send(write: Write) -> State:
        steps.append(write.verb)
        if write.verb == fails:
            raise OperationalError("the connection broke")
        return protocol.write(write)

    job = define_and_sync(Target.D, wraps(handler)(lambda work: handler(work)) if is_wrapped else handler)
    enqueue(tenant, job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="host/1/aaaa")
    claim = claim._replace(deadline=claim.deadline + (-claim.lease_seconds / 2 if is_late else 600))
    carry_out(Work(claim, job, store=payload_store("worker"), send=send))
    return steps


def test_the_stamp_commits_before_the_function_and_marks_its_start(tenants: tuple[str, str]) -> None:
    assert steps_of(tenants[0]) == [Verb.BEGIN, "function", Verb.COMPLETE]
    assert row(tenants[0])["effect_fence"] == row(tenants[0])["fence"]


@pytest.mark.parametrize("why", ["is_wrapped", "is_late"])
def test_other_code_before_the_stamp_or_a_shortened_lease_costs_a_heartbeat(tenants: tuple[str, str], why: str) -> None:
    given: dict[str, Any] = {why: True}
    assert steps_of(tenants[0], **given) == [Verb.HEARTBEAT, Verb.BEGIN, "function", Verb.COMPLETE]


def test_an_item_whose_stamp_was_not_written_is_queued_again(tenants: tuple[str, str]) -> None:
    assert steps_of(tenants[0], fails=Verb.BEGIN) == [Verb.BEGIN, Verb.RELEASE]
    assert state_and_outcome(tenants[0])[0] == "queued"


def test_a_crash_leaves_only_the_started_items_of_a_batch_in_doubt(tenants, superuser):
    job = define_and_sync(Target.D)
    for number in range(3):
        enqueue(tenants[0], f"op-{number}", job=job)
    (partition,) = protocol.due({job.name: None})[job.name].partitions
    claims = protocol.claim(job_type=job.name, worker="w", limit=3, shares={partition: 3})
    Work(claims[0], job, store=payload_store("worker")).start()
    superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second'")

    assert protocol.sweep() == protocol.Swept(queued=2, failed_terminal=0, unknown=1)
    assert state_and_outcome(tenants[0], claims[0].operation_id)[0] == "unknown"
