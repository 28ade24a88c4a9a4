"""The producer's trace travels with its item, whichever way the item comes. Nobody is refused because of it."""

from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.features.messages.intake import Received, store_messages
from tests.factories.actions import act, seen
from tests.factories.items import HASH, add_job_type, claim_one, enqueue, row
from tests.factories.messages import message, take_in
from tests.factories.people import add_person

TRACE = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
OTHER = "00-0000000000000000a3ce929d0e0e4736-00f067aa0ba902b8-00"  # half a trace id, as older systems have it
WRONG = [
    "",
    "canary-operation",
    TRACE.upper(),
    TRACE.replace("00-", "01-", 1),
    TRACE + "-",
    TRACE + "\n",
    TRACE[:-1],
    TRACE[:-1] + "g",
    TRACE[:-1] + "é",
    TRACE.replace("4bf9", "4-f9"),
    "00-" + "0" * 32 + TRACE[35:],
    TRACE[:36] + "0" * 16 + "-01",
    "x" * 100_000,
]
ENQUEUE = "SELECT outcome FROM fencewatch.enqueue(%s, %s, %s, 'ref', 'test.job', trace => %s)"
INSERT = (
    "INSERT INTO fencewatch.work_item (tenant_id, operation_id, payload_hash, payload_ref, traceparent)"
    " VALUES (%s, %s, %s, 'ref', %s)"
)


@pytest.mark.parametrize("statement", [ENQUEUE, INSERT])
def test_a_producer_in_any_language_can_pass_its_trace_and_a_wrong_one_is_left_out(
    statement: str, foreign: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    for number, trace in enumerate([TRACE, OTHER, None, *WRONG]):
        foreign.execute(statement, [tenants[0], str(number), HASH, trace])
    kept = [row(tenants[0], str(number))["traceparent"] for number in range(3 + len(WRONG))]
    assert kept == [TRACE, OTHER, None] + [None] * len(WRONG)


def test_a_replay_keeps_the_first_trace(foreign: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    for tenant, trace in zip(tenants, (TRACE, OTHER), strict=True):
        foreign.execute(ENQUEUE, [tenant, "op-1", HASH, trace])
    assert foreign.execute(ENQUEUE, [tenants[0], "op-1", HASH, OTHER]).fetchone() == ("replay",)
    assert [row(tenant)["traceparent"] for tenant in tenants] == [TRACE, OTHER]
    assert {claim.traceparent for claim in protocol.claim(job_type="test.job", worker="host/1/a", limit=2)} == {
        *(TRACE, OTHER)
    }


def test_the_trace_of_a_message_is_its_member_or_the_header_of_the_broker(tenants: tuple[str, str]) -> None:
    north, south = tenants
    take_in(message(north, traceparent=TRACE), message(south, traceparent=TRACE, payload={}), traceparent=OTHER)
    take_in(message(north, "op-2"), traceparent=OTHER)
    for number, wrong in enumerate([*WRONG, 7, {"a": 1}, b"\xff"]):
        store_messages([Received(body=message(north, f"wrong-{number}"), traceparent=wrong)], source="queue:test")
        assert row(north, f"wrong-{number}")["traceparent"] is None
    (taken,) = take_in(message(north, "op-3", traceparent=["\ud800"]))
    assert (taken.outcome, row(north, "op-3")["traceparent"]) == ("enqueued", None)
    assert row(north)["traceparent"] == row(south)["traceparent"] == TRACE
    assert row(north, "op-2")["traceparent"] == OTHER


def test_the_operation_that_replaces_another_one_stays_in_its_trace(
    foreign: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    foreign.execute(ENQUEUE, [tenants[0], "op-1", HASH, TRACE])
    protocol.fail(claim_one(), outcome_code="refused_422")
    una = add_person("una", tenants[0], role="approver")
    answer = act(una, "replace", bytes(row(tenants[0])["op_digest"]), seen(tenants[0]), operation_id="order-4711")
    assert answer.outcome == "applied", answer
    assert row(tenants[0], "order-4711")["traceparent"] == TRACE


def test_without_a_trace_nothing_is_stored(tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0])
    assert row(tenants[0])["traceparent"] is None
