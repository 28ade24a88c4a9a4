"""The plain SQL of a foreign worker still works on this table as it expects."""

from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, enqueue, guard_off, make_item, row
from tests.factories.plain_worker import CLAIM, COMPLETE, INSERT, MINE, SWEEP

COMPARE = "SELECT payload_hash, state FROM work_item WHERE tenant_id = %(tenant)s AND operation_id = %(operation)s"
HEARTBEAT = f"UPDATE work_item SET lease_expires_at = now() + interval '60 seconds', updated_at = now() {MINE}"


def test_a_foreign_worker_can_insert_claim_heartbeat_and_complete(
    database: Any, foreign: Any, tenants: tuple[str, str]
) -> None:
    key = {"tenant": tenants[0], "operation": "op-1", "hash": b"\x01", "worker": "old", "fence": 0}
    assert foreign.execute(INSERT, key).fetchone() == ("op-1",)
    assert foreign.execute(INSERT, key).fetchone() is None
    assert foreign.execute(COMPARE, key).fetchone() == (b"\x01", "queued")
    _, _, fence, attempts, _ = foreign.execute(CLAIM, key).fetchone()
    assert fence >> 32 > 0  # the guard puts the timeline into the fence, although the statement says fence + 1
    assert attempts == 1
    key["fence"] = fence
    assert foreign.execute(HEARTBEAT, key).rowcount == 1
    assert foreign.execute(COMPLETE, key).rowcount == 1
    assert foreign.execute(COMPLETE, key).rowcount == 0
    assert foreign.execute(HEARTBEAT, key).rowcount == 0
    assert row(tenants[0])["outcome_code"] == "ok"


def test_a_foreign_workers_sweep_leaves_no_lease(
    database: Any, foreign: Any, superuser: Any, tenants: tuple[str, str], verbs_of: Any
) -> None:
    key = {"tenant": tenants[0], "operation": "op-1", "hash": b"\x01", "worker": "old"}
    foreign.execute(INSERT, key)
    superuser.execute("UPDATE work_item SET max_attempts = 1")
    foreign.execute(CLAIM, key)
    superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second'")
    assert foreign.execute(SWEEP).rowcount == 1
    swept = row(tenants[0])
    assert (swept["state"], swept["lease_owner"], swept["lease_expires_at"]) == ("unknown", None, None)
    assert verbs_of(tenants[0]) == ["enqueue", "claim", "sweep"]


def test_the_sweep_treats_a_foreign_workers_item_as_unknown(
    database: Any, foreign: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    key = {"tenant": tenants[0], "operation": "op-1", "hash": b"\x01", "worker": "old"}
    foreign.execute(INSERT, key)
    superuser.execute("UPDATE work_item SET max_attempts = 1")
    foreign.execute(CLAIM, key)
    superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second'")
    assert protocol.sweep().unknown == 1


def test_a_foreign_worker_cannot_claim_an_item_that_is_not_due_or_on_hold(
    database: Any, foreign: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    key = {"tenant": tenants[0], "operation": "op-1", "hash": b"\x01", "worker": "old"}
    foreign.execute(INSERT, key)
    superuser.execute("UPDATE work_item SET available_at = clock_timestamp() + interval '1 hour'")
    assert foreign.execute(CLAIM, key).fetchone() is None
    superuser.execute("UPDATE work_item SET available_at = clock_timestamp()")
    superuser.execute("UPDATE job_type SET held_until = clock_timestamp() + interval '1 hour' WHERE name = 'legacy'")
    assert foreign.execute(CLAIM, key).fetchone() is None
    superuser.execute("UPDATE job_type SET held_until = NULL")
    assert foreign.execute(CLAIM, key).fetchone() is not None
    superuser.execute("UPDATE job_type SET held_until = clock_timestamp() + interval '1 hour' WHERE name = 'legacy'")
    superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second'")
    assert foreign.execute(CLAIM, key).fetchone() is None  # nor can it be taken over


def test_foreign_workers_claim_only_job_types_that_allow_it(
    database: Any, foreign: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    enqueue(tenants[0], "ours")
    assert foreign.execute(CLAIM, {"worker": "old"}).fetchone() is None
    superuser.execute("UPDATE job_type SET foreign_claims = true WHERE name = 'test.job'")
    assert foreign.execute(CLAIM, {"worker": "old"}).fetchone()[1] == "ours"
    with pytest.raises(BadJobType, match="legacy"):
        protocol.claim(job_type="legacy", worker="new")


def test_a_foreign_worker_locks_only_items_that_it_may_claim(
    database: Any, foreign: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    """If it locked a row that it cannot claim, it would never get to the rows after it."""
    begun, before_a_failover = "effect_fence = 1, effect_at = now()", "enqueue_timeline = 0"
    add_job_type(foreign_claims=True)
    make_item(State.CLAIMED, tenants[0], "claimed, and enqueued before a failover")
    for operation, job_type in {
        "queued": "test.job",
        "begun by one of ours": "test.job",
        "enqueued before a failover": "test.job",
        "enqueued before a failover by an old producer": "legacy",
    }.items():
        enqueue(tenants[0], operation, job_type=job_type)
    with guard_off(superuser):
        superuser.execute(f"UPDATE work_item SET {begun} WHERE operation_id LIKE 'begun%'")
        superuser.execute(f"UPDATE work_item SET {before_a_failover} WHERE operation_id LIKE '%failover%'")
    locked = {operation for (operation,) in foreign.execute("SELECT operation_id FROM work_item FOR UPDATE")}
    assert locked == {
        "claimed, and enqueued before a failover",
        "queued",
        "enqueued before a failover by an old producer",
    }


def test_an_item_that_a_foreign_worker_held_must_be_reconciled(
    database: Any, foreign: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    add_job_type(foreign_claims=True)
    enqueue(tenants[0], "ours")
    foreign.execute(CLAIM, {"worker": "old"})
    superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second'")
    (claim,) = protocol.claim(job_type="test.job", worker="new")
    assert claim.must_reconcile
    key = {"tenant": tenants[0], "operation": "ours", "fence": claim.fence - 1}
    assert foreign.execute(COMPLETE, key).rowcount == 0
