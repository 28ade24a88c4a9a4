"""The outbox gets one row whenever an item of a publishing job type ends, in the same transaction, and no other row."""

from typing import Any

import psycopg
import pytest
from django.db import connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.protocol import Verb
from fencewatch.workitems.states import State
from tests.factories.actions import act, age_answers, age_items, check_payload_now, reconcile_with, seen
from tests.factories.items import (
    JOB_TYPE,
    add_job_type,
    claim_one,
    enqueue,
    let_leases_run_out,
    make_item,
    row,
    write_all,
)
from tests.factories.people import add_person
from tests.factories.plain_worker import CLAIM, COMPLETE, INSERT
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.threads import AtOnce

UNPUBLISHED = "silent.job"


@pytest.fixture
def north(tenants: tuple[str, str]) -> str:
    """A tenant, with a job type that publishes outcomes and one that does not."""
    add_job_type(publish_outcomes=True, settle_seconds=0)
    add_job_type(UNPUBLISHED)
    return tenants[0]


@pytest.fixture
def ada(north: str) -> Any:
    return add_person("ada", north)


@pytest.fixture
def pia(north: str) -> Any:
    return add_person("pia", north, role="approver")


def waiting(superuser: Any) -> list[tuple[str, str, str | None]]:
    """The outcomes in the outbox, oldest first: operation, state, outcome code."""
    return list(superuser.execute("SELECT operation_id, state, outcome_code FROM outbox ORDER BY outbox_id").fetchall())


# ---------------------------------------------------------------------------------------------------------------------
# Workers
# ---------------------------------------------------------------------------------------------------------------------
def test_an_item_that_a_worker_ended_is_in_the_outbox(north: str, superuser: Any) -> None:
    make_item(State.SUCCEEDED, north, "done-1")
    make_item(State.FAILED_TERMINAL, north, "failed-1")

    assert waiting(superuser) == [("done-1", "succeeded", "done"), ("failed-1", "failed_terminal", "refused")]
    outcome = superuser.execute(
        "SELECT tenant_id, op_digest, tenant_digest, job_type, fence, leased_until, tries FROM outbox"
        " ORDER BY outbox_id"
    ).fetchone()
    item = row(north, "done-1")
    assert outcome == (north, item["op_digest"], item["tenant_digest"], JOB_TYPE, item["fence"], None, 0)


@pytest.mark.parametrize("state", [State.QUEUED, State.UNKNOWN, State.QUARANTINED])
def test_an_item_that_has_not_ended_is_not_in_the_outbox(north: str, superuser: Any, state: State) -> None:
    make_item(state, north)
    assert waiting(superuser) == []


def test_only_items_of_publishing_job_types_are_in_the_outbox(north: str, superuser: Any) -> None:
    make_item(State.SUCCEEDED, north, "quiet", job_type=UNPUBLISHED)
    assert waiting(superuser) == []
    enqueue(north, "quiet too", job_type=UNPUBLISHED)
    enqueue(north, "loud")
    claims = [claim_one(job_type=UNPUBLISHED), claim_one()]
    assert write_all(Verb.COMPLETE, claims, outcome_code="done") == [State.SUCCEEDED] * 2
    assert waiting(superuser) == [("loud", "succeeded", "done")]


def test_each_item_of_a_batch_is_in_the_outbox_once(north: str, superuser: Any) -> None:
    for number in range(50):
        enqueue(north, f"op-{number:02}")
    claims = protocol.claim(job_type=JOB_TYPE, worker="host/1/aaaa", limit=50)
    write_all(Verb.FAIL, claims[:20], outcome_code="refused")
    write_all(Verb.COMPLETE, claims[20:], outcome_code="done")
    outcomes = waiting(superuser)
    assert sorted(operation for operation, _, _ in outcomes) == [f"op-{number:02}" for number in range(50)]
    assert [state for _, state, _ in outcomes].count("succeeded") == 30


def test_an_outcome_that_was_rolled_back_is_not_in_the_outbox(north: str, superuser: Any) -> None:
    add_job_type("ledger.post", target="A", publish_outcomes=True)
    enqueue(north, job_type="ledger.post")
    claim = claim_one(job_type="ledger.post")
    with transaction.atomic(using="worker"):
        protocol.lock(claim)
        protocol.complete(claim, outcome_code="posted")
        transaction.set_rollback(True, using="worker")
    assert waiting(superuser) == []

    with transaction.atomic(using="worker"):
        protocol.lock(claim)
        protocol.complete(claim, outcome_code="posted")
        assert waiting(superuser) == []  # not before the commit
    assert waiting(superuser) == [("op-1", "succeeded", "posted")]


def test_a_late_write_adds_nothing_to_the_outbox(north: str, superuser: Any) -> None:
    enqueue(north)
    late = claim_one()
    let_leases_run_out(superuser)
    protocol.complete(claim_one("host/2/bbbb"), outcome_code="done")
    with pytest.raises(OwnershipLost):
        protocol.fail(late, outcome_code="refused")
    assert waiting(superuser) == [("op-1", "succeeded", "done")]


def test_an_item_that_a_foreign_worker_ended_is_in_the_outbox(foreign: Any, north: str, superuser: Any) -> None:
    superuser.execute("UPDATE job_type SET publish_outcomes = true WHERE name = 'legacy'")
    key = {"tenant": north, "operation": "op-1", "hash": b"\x01", "worker": "old"}
    foreign.execute(INSERT, key)
    key["fence"] = foreign.execute(CLAIM, key).fetchone()[2]
    assert foreign.execute(COMPLETE, key).rowcount == 1
    assert foreign.execute(COMPLETE, key).rowcount == 0
    assert waiting(superuser) == [("op-1", "succeeded", "ok")]


def test_an_item_that_the_sweep_ended_is_in_the_outbox(north: str, superuser: Any) -> None:
    add_job_type("once.only", max_attempts=1, ceiling=1, publish_outcomes=True)
    enqueue(north, job_type="once.only")
    claim_one(job_type="once.only")
    let_leases_run_out(superuser)
    assert protocol.sweep().failed_terminal == 1
    assert waiting(superuser) == [("op-1", "failed_terminal", "never_begun")]


# ---------------------------------------------------------------------------------------------------------------------
# People and reconciles
# ---------------------------------------------------------------------------------------------------------------------
def test_an_item_that_succeeded_by_a_reconcile_is_in_the_outbox(ada: Any, north: str, superuser: Any) -> None:
    claim = make_item(State.UNKNOWN, north)
    assert reconcile_with(ada, claim, "cannot_tell") == "unknown"
    assert waiting(superuser) == []
    assert reconcile_with(ada, claim, "happened", code="paid") == "succeeded"
    assert waiting(superuser) == [("op-1", "succeeded", "paid")]


def test_an_item_that_succeeded_by_a_persons_verdict_is_in_the_outbox(ada: Any, north: str, superuser: Any) -> None:
    claim = make_item(State.UNKNOWN, north)
    reconcile_with(ada, claim, "cannot_tell")
    age_items(superuser, seconds=3600)
    age_answers(superuser, seconds=10)
    assert act(ada, "verdict", claim.op_digest, seen(north)).state_now == "succeeded"
    assert [state for _, state, _ in waiting(superuser)] == ["succeeded"]


def test_an_abandoned_item_is_in_the_outbox(ada: Any, north: str, superuser: Any) -> None:
    claim = make_item(State.UNKNOWN, north)
    age_items(superuser, seconds=3600)
    reconcile_with(ada, claim, "did_not_happen")
    assert act(ada, "abandon", claim.op_digest, seen(north)).state_now == "failed_terminal"
    assert waiting(superuser) == [("op-1", "failed_terminal", "abandoned")]


def test_a_rejected_item_is_in_the_outbox_and_an_approved_one_is_not(pia: Any, north: str, superuser: Any) -> None:
    approved, rejected = (make_item(State.QUARANTINED, north, name) for name in ("mended", "hopeless"))
    check_payload_now(pia, approved.op_digest, north, "mended")
    assert act(pia, "approve", approved.op_digest, seen(north, "mended")).outcome == "applied"
    assert act(pia, "reject", rejected.op_digest, seen(north, "hopeless")).outcome == "applied"
    assert waiting(superuser) == [("hopeless", "failed_terminal", "rejected")]


def test_a_failed_item_that_is_replaced_is_in_the_outbox_again_with_a_higher_fence(
    pia: Any, north: str, superuser: Any
) -> None:
    claim = make_item(State.FAILED_TERMINAL, north)
    body = b'{"version": 1, "amount": 3}'
    answer = act(pia, "replace", claim.op_digest, seen(north), body=body, operation_id="op-1-mended")
    assert answer.outcome == "applied"
    assert waiting(superuser) == [("op-1", "failed_terminal", "refused"), ("op-1", "failed_terminal", "superseded")]
    (first,), (second,) = superuser.execute("SELECT fence FROM outbox ORDER BY outbox_id").fetchall()
    assert second > first


# ---------------------------------------------------------------------------------------------------------------------
# The functions of the relay
# ---------------------------------------------------------------------------------------------------------------------
def take(maximum: int = 10, *, using: str = "keeper") -> list[int]:
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT outbox_id FROM fencewatch.take_outcomes(%s, 60) ORDER BY 1", [maximum])
        return [number for (number,) in cursor.fetchall()]


def mark_unsent(numbers: list[int]) -> None:
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.outcomes_not_sent(%s)", [numbers])


def mark_sent(numbers: list[int]) -> int:
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.outcomes_sent(%s)", [numbers])
        return int(cursor.fetchone()[0])


def test_a_relay_does_not_block_workers_that_end_items(
    north: str, superuser: Any, cluster: Cluster, database: Database
) -> None:
    make_item(State.SUCCEEDED, north, "first")
    with cluster.connect(database=database.name) as other, other.transaction():
        other.execute("SELECT * FROM outbox FOR UPDATE")
        with connections["worker"].cursor() as cursor:
            cursor.execute("SET lock_timeout = '5s'")
        make_item(State.SUCCEEDED, north, "second")
        assert len(take()) == 1  # and other relays can work meanwhile
    assert len(waiting(superuser)) == 2


def test_an_outcome_is_leased_to_one_relay_at_a_time(north: str, superuser: Any, at_once: AtOnce) -> None:
    for number in range(8):
        make_item(State.SUCCEEDED, north, f"op-{number}")
    taken = at_once(*[lambda: take(2)] * 4, using="keeper")
    everything = sorted(number for numbers in taken for number in numbers)
    assert everything == sorted(set(everything))
    assert sorted(everything + take()) == [
        number for (number,) in superuser.execute("SELECT outbox_id FROM outbox ORDER BY 1").fetchall()
    ]
    assert take() == []
    superuser.execute("UPDATE outbox SET leased_until = clock_timestamp() - interval '1 second'")
    assert len(take()) == 8


def test_an_outcome_that_a_broker_did_not_accept_waits_longer_each_time(north: str, superuser: Any) -> None:
    make_item(State.SUCCEEDED, north)
    pauses = []
    for _ in range(8):
        numbers = take()
        assert len(numbers) == 1
        mark_unsent(numbers)
        assert take() == []
        pauses.append(
            superuser.execute("SELECT extract(epoch FROM leased_until - clock_timestamp()) FROM outbox").fetchone()[0]
        )
        superuser.execute("UPDATE outbox SET leased_until = clock_timestamp() - interval '1 second'")
    assert [round(float(pause)) for pause in pauses] == [1, 2, 4, 8, 16, 30, 30, 30]


def test_while_one_relay_retries_the_oldest_outcomes_no_other_relay_tries_the_broker(
    north: str, superuser: Any
) -> None:
    for number in range(4):
        make_item(State.SUCCEEDED, north, f"op-{number}")
    first, second = take(2), take(1)
    assert (len(first), len(second)) == (2, 1)  # no send has failed yet, so both get outcomes
    mark_unsent(first)
    superuser.execute("UPDATE outbox SET leased_until = clock_timestamp() - interval '1 second' WHERE tries = 1")
    assert take(1) == first[:1]
    assert take(10) == []
    mark_unsent(first[:1])
    assert take(10) == []  # also during its pause
    assert mark_sent(first[:1]) == 1  # now the broker took it
    assert len(take(10)) == 3


def test_no_role_can_read_the_outbox_table(north: str) -> None:
    make_item(State.SUCCEEDED, north)
    for alias in ("default", "worker", "reconciler", "intake", "keeper"):
        with connections[alias].cursor() as cursor, pytest.raises(Exception) as refused:
            cursor.execute("SELECT * FROM outbox")
        assert isinstance(refused.value.__cause__, psycopg.errors.InsufficientPrivilege)
