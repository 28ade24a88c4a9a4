"""
Each condition of the guard: a write that it allows, and the same write with one more change that it must refuse.

Here the writers have every right on the table, and the rule about verbs allows everything. So only the guard can
refuse.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import psycopg
import pytest

from fencewatch.workitems.states import State
from tests.fixtures.cluster import TENANTS, Database
from tests.protocol.writes import (
    ABANDON,
    APPROVE,
    APPROVE_UNBEGUN,
    CLAIM,
    HEARTBEAT,
    HOLD_FIRST_RUN,
    LEASE_OVER,
    LEASED,
    NEW_DIGEST,
    ONE_MORE,
    PARK,
    PUT_OFF,
    REDRIVE,
    RELEASE,
    REPLACE,
    REVOKE,
    REVOKE_TO_QUEUE,
    STARTED_UNSTAMPED,
    SUPERUSER,
    TAKEOVER,
    VERDICT,
    Write,
    changed_item,
    write_row,
)

ALLOWED = {
    "claim": CLAIM,
    "takeover": TAKEOVER,
    "heartbeat": HEARTBEAT,
    "park": PARK,
    "release": RELEASE,
    "new digest": NEW_DIGEST,
    "put off": PUT_OFF,
    "revoke": REVOKE,
    "revoke to queue": REVOKE_TO_QUEUE,
    "redrive": REDRIVE,
    "redrive on a new answer": REDRIVE.with_changes(cleared_for_attempt="attempts + 1"),
    "redrive beside an old answer": REDRIVE.with_changes(before={"cleared_for_attempt": "1"}),
    "reconcile": REDRIVE.with_changes(role="fencewatch_reconciling"),
    "approve": APPROVE,
    "approve what never began": APPROVE_UNBEGUN,
    "abandon": ABANDON,
    "hold the first run": HOLD_FIRST_RUN,
    "revoke to queue of type A": REVOKE_TO_QUEUE.with_changes(
        before={"job_type": "'of.type.a'", "stamping_fence": "NULL"}
    ),
}

REFUSED: dict[str, list[Write]] = {
    "identity, payload and first-seen time of an item never change": [
        Write(item=State.QUEUED, changes={column: value})
        for column, value in {
            "tenant_id": "'tenant-south'",
            "operation_id": "'other'",
            "payload_hash": "'x'",
            "payload_ref": "'other'",
            "job_type": "'legacy'",
            "enqueued_at": "now()",
        }.items()
    ],
    "a digest changes by rotation only": [
        NEW_DIGEST.with_changes(role=SUPERUSER),
        NEW_DIGEST.with_changes(updated_at="now()"),
    ],
    "a claim takes one fence, one attempt that is left": [
        CLAIM.with_changes(fence="fence + 2"),
        CLAIM.with_changes(attempts="attempts + 2"),
        CLAIM.with_changes(max_attempts="max_attempts + 1"),
        CLAIM.with_changes(unspent_attempts="unspent_attempts + 1"),
        TAKEOVER.with_changes(before={"max_attempts": "attempts"}),
    ],
    "a claim leaves the stamps of earlier ones alone": [
        CLAIM.with_changes(effect_fence="2"),
        CLAIM.with_changes(effect_at="now()"),
        CLAIM.with_changes(effect_system="'other'"),
    ],
    "its first run waits for a person to approve it": [
        CLAIM.with_changes(before={"start_when_approved": "now()"}, start_when_approved="NULL"),
        CLAIM.with_changes(start_when_approved="now()"),
        CLAIM.with_changes(fault="'x'"),
    ],
    "moves its progress, its stamp, and its lease": [
        HEARTBEAT.with_changes(unspent_attempts="unspent_attempts + 1"),
        HEARTBEAT.with_changes(fault="'x'"),
    ],
    "an effect is stamped with the fence of its claim": [
        HEARTBEAT.with_changes(effect_fence="2"),
        HEARTBEAT.with_changes(effect_at="now()"),
    ],
    "a system is named by the stamp of an effect alone": [HEARTBEAT.with_changes(effect_system="'other'")],
    "neither released nor quarantined": [RELEASE.with_changes(before={"effect_fence": "fence"})],
    "the handler of a type D has started": [RELEASE.with_changes(before=STARTED_UNSTAMPED)],
    "attempts are never reset and stamps never erased": [
        PARK.with_changes(attempts="attempts + 1"),
        PARK.with_changes(effect_fence="2"),
        PARK.with_changes(effect_at="now()"),
        PARK.with_changes(effect_system="'other'"),
        PARK.with_changes(stamping_fence="NULL"),
    ],
    "room for one more attempt at a time": [
        PARK.with_changes(max_attempts="max_attempts + 2"),
        PARK.with_changes(unspent_attempts="unspent_attempts + 1"),
    ],
    "begun under this claim, or by a worker that does not stamp": [
        REVOKE_TO_QUEUE.with_changes(before={"effect_fence": "fence"}),
        REVOKE_TO_QUEUE.with_changes(before={"stamping_fence": "NULL"}),
        REVOKE_TO_QUEUE.with_changes(before=STARTED_UNSTAMPED),
    ],
    "a verb changes its own columns, and leaves attempts, stamps and identity alone": [
        REVOKE.with_changes(attempts="attempts + 1"),
        REVOKE.with_changes(max_attempts="max_attempts + 2"),
        REVOKE.with_changes(unspent_attempts="unspent_attempts + 1"),
        REVOKE.with_changes(closed="true"),
        ABANDON.with_changes(available_at="available_at + interval '1 day'"),
        REDRIVE.with_changes(attempts="attempts + 1"),
        REDRIVE.with_changes(max_attempts="max_attempts + 1"),
        REDRIVE.with_changes(cleared_for_attempt="attempts + 2"),
        APPROVE.with_changes(attempts="attempts + 1"),
        APPROVE.with_changes(cleared_for_attempt="attempts + 1"),
        APPROVE.with_changes(max_attempts="max_attempts + 2"),
        APPROVE_UNBEGUN.with_changes(unspent_attempts="unspent_attempts + 2"),
        APPROVE_UNBEGUN.with_changes(state="'failed_terminal'"),
        APPROVE_UNBEGUN.with_changes(before={"stamping_fence": "NULL"}),
        replace(APPROVE_UNBEGUN, item=State.QUEUED),
    ],
    "only a claim moves the fence": [
        TAKEOVER.with_changes(fence="fence - 1"),
        *(write.with_changes(role=SUPERUSER) for write in (REVOKE, REDRIVE, APPROVE, ABANDON)),
        *(write.with_changes(fence="fence - 1") for write in (REVOKE, REDRIVE, APPROVE, ABANDON)),
        REVOKE.with_changes(state="'succeeded'"),
        replace(REDRIVE, item=State.SUCCEEDED),
    ],
    "no arrow from unknown to succeeded": [Write(item=State.UNKNOWN, changes={"state": "'succeeded'"})],
    "changes by a verb only": [
        HOLD_FIRST_RUN.with_changes(role="fencewatch_actions"),
        HOLD_FIRST_RUN.with_changes(before={"fence": "1"}),
        HOLD_FIRST_RUN.with_changes(before={"start_when_approved": "now()"}),
        HOLD_FIRST_RUN.with_changes(start_when_approved="now()"),
        HOLD_FIRST_RUN.with_changes(updated_at="now()"),
        replace(HOLD_FIRST_RUN, item=State.QUARANTINED),
        PUT_OFF.with_changes(role="fencewatch_actions"),
        PUT_OFF.with_changes(available_at="available_at - interval '2 hours'"),
        PUT_OFF.with_changes(updated_at="now()"),
        replace(PUT_OFF, item=State.QUARANTINED),
    ],
}


@pytest.mark.parametrize("name", ALLOWED)
def test_the_guard_allows_each_of_these_writes(name: str, unprotected_items: Database) -> None:
    assert write_row(ALLOWED[name], unprotected_items)


@pytest.mark.parametrize(("answer", "write"), [(answer, write) for answer in REFUSED for write in REFUSED[answer]])
def test_the_guard_refuses_the_same_writes_with_one_more_change(
    answer: str, write: Write, unprotected_items: Database
) -> None:
    with pytest.raises(psycopg.Error, match=answer):
        write_row(write, unprotected_items)


def test_each_update_is_checked_by_exactly_one_function_of_the_guard(superuser: Any) -> None:
    conditions = superuser.execute(
        "SELECT substring(pg_get_triggerdef(oid) FROM 'WHEN (.*) EXECUTE') FROM pg_trigger"
        " WHERE tgrelid = 'work_item'::regclass AND tgname LIKE 'guard_%'"
        " AND tgname NOT IN ('guard_insert', 'guard_identity')"
    ).fetchall()
    judges = " + ".join(f"({condition})::int" for (condition,) in conditions)
    rows = "unnest(%(states)s::text[]) state, unnest(%(fences)s::int[]) fence, (SELECT ''::bytea AS op_digest) digest"
    found = superuser.execute(
        f"SELECT old.state, new.state, old.fence, new.fence, {judges} AS judges"
        f" FROM (SELECT * FROM {rows}) old, (SELECT * FROM {rows}) new WHERE {judges} <> 1",
        {"states": list(State), "fences": [1, 2, 3]},
    ).fetchall()
    assert found == []


FOREIGN_CLAIM = Write(item=State.QUEUED, changes={"state": "'claimed'", **ONE_MORE, **LEASED})
FOREIGN_TAKEOVER = Write(item=State.CLAIMED, before=LEASE_OVER, changes={**ONE_MORE, **LEASED})
SINCE_A_FAILOVER = {"enqueue_timeline": "0"}
CLEARED = {"job_type": "'of.type.a'", "cleared_for_attempt": "attempts"}
MOVED_SINCE = {"effect_system": "'other'", "updated_at": "updated_at - interval '1 day'"}
REVOKE_UNBEGUN = REVOKE_TO_QUEUE.with_changes(before=CLEARED, unspent_attempts="unspent_attempts + 1")
COMPLETE = PARK.with_changes(state="'succeeded'")


@pytest.mark.parametrize(
    ("write", "column", "value"),
    [
        # A foreign worker may have acted at an unknown system, unless the effect is part of its commit.
        (FOREIGN_CLAIM, "effect_system", "?"),
        (
            FOREIGN_CLAIM.with_changes(before={"job_type": "'of.type.a'", "effect_system": "'ours'"}),
            "effect_system",
            "ours",
        ),
        # The turn of the item never came, so it gets room for another attempt.
        (TAKEOVER.with_changes(before={"waiting_in_worker": "true"}), "max_attempts", 6),
        (TAKEOVER.with_changes(before={"waiting_in_worker": "true", "job_type": "'of.type.d'"}), "max_attempts", 5),
        # A started handler of type D may have acted. If nobody knows how it ended, this gets a stamp.
        (REVOKE.with_changes(before=STARTED_UNSTAMPED), "effect_system", "desk"),
        (REVOKE, "effect_fence", 1),
        (PARK.with_changes(before=STARTED_UNSTAMPED), "effect_system", "desk"),
        (PARK, "effect_fence", 1),
        (COMPLETE.with_changes(before=STARTED_UNSTAMPED), "effect_fence", 1),
        # A clearance counts for the next attempt only if this one did nothing.
        (REVOKE_UNBEGUN, "cleared_for_attempt", 2),
        (APPROVE_UNBEGUN.with_changes(before=CLEARED), "cleared_for_attempt", 2),
        (RELEASE.with_changes(before=CLEARED, unspent_attempts="unspent_attempts + 1"), "cleared_for_attempt", 2),
        (REVOKE_UNBEGUN.with_changes(unspent_attempts="unspent_attempts"), "cleared_for_attempt", None),
        (REVOKE_UNBEGUN.with_changes(before={"stamping_fence": "1"}), "cleared_for_attempt", None),
        (REVOKE_UNBEGUN.with_changes(before={"effect_fence": "fence"}), "cleared_for_attempt", None),
        (CLAIM.with_changes(before=CLEARED), "cleared_for_attempt", 1),
        # A closed item is open again when it becomes unknown.
        (REPLACE.with_changes(before={"closed": "true"}, state="'unknown'"), "closed", False),
        (VERDICT.with_changes(closed="true"), "closed", True),
        (CLAIM.with_changes(before={**CLEARED, **MOVED_SINCE}), "cleared_for_attempt", None),
    ],
)
def test_the_guard_records_what_a_claim_may_have_done(
    write: Write, column: str, value: Any, unprotected_items: Database
) -> None:
    made = write_row(write, unprotected_items)
    assert made
    assert made[column] == value


@pytest.mark.parametrize("claim", [FOREIGN_CLAIM, FOREIGN_TAKEOVER])
def test_after_a_failover_foreign_workers_claim_only_legacy_items(claim: Write, unprotected_items: Database) -> None:
    lost = claim.with_changes(before=SINCE_A_FAILOVER)
    assert write_row(claim, unprotected_items)
    assert write_row(lost, unprotected_items) is None
    assert write_row(lost.with_changes(before={"job_type": "'legacy'"}), unprotected_items)


def test_only_a_heartbeat_with_progress_changes_the_time_of_progress(unprotected_items: Database) -> None:
    long_ago = HEARTBEAT.with_changes(before={"progress_at": "claimed_at - interval '1 day'"})
    with_progress, without_progress = (
        write_row(long_ago.with_changes(progress=value), unprotected_items) for value in ("progress + 1", "progress")
    )
    assert with_progress
    assert without_progress
    assert with_progress["progress_at"] > without_progress["progress_at"]


@pytest.mark.parametrize(
    ("item", "columns", "may_have_acted"),
    [
        (State.CLAIMED, {}, True),
        (State.UNKNOWN, {}, False),
        (State.CLAIMED, {"stamping_fence": "1"}, False),
        (State.CLAIMED, {"effect_fence": "fence"}, False),
        (State.CLAIMED, {"waiting_in_worker": "true"}, False),
        (State.CLAIMED, {"job_type": "'of.type.a'"}, False),
    ],
)
def test_a_claim_of_type_d_may_have_acted_after_its_handler_started(
    item: State, columns: Mapping[str, str], may_have_acted: bool, unprotected_items: Database
) -> None:
    with changed_item(unprotected_items, item, {**STARTED_UNSTAMPED, **columns}) as cursor:
        cursor.execute("SELECT fencewatch.started_unstamped(w) FROM work_item w WHERE operation_id = %s", [item])
        assert cursor.fetchone() == {"started_unstamped": may_have_acted}


@pytest.mark.parametrize(
    ("system", "since", "moved"),
    [("other", "1 hour", True), ("other", "-1 hour", False), ("bank", "1 hour", False)],
)
def test_an_item_has_moved_if_its_job_type_named_another_system_since_then(
    system: str, since: str, moved: bool, unprotected_items: Database
) -> None:
    with changed_item(unprotected_items, State.UNKNOWN, {"effect_system": f"'{system}'"}) as cursor:
        cursor.execute(
            "SELECT fencewatch.moved_since(w, clock_timestamp() - %s::interval) FROM work_item w"
            " WHERE operation_id = %s",
            [since, State.UNKNOWN],
        )
        assert cursor.fetchone() == {"moved_since": moved}


@pytest.mark.parametrize("state", [State.QUEUED, State.QUARANTINED])
def test_a_first_run_waits_for_an_approval_only_if_it_is_queued(state: State, unprotected_items: Database) -> None:
    with unprotected_items.superuser.transaction(force_rollback=True):
        unprotected_items.superuser.execute("UPDATE job_type SET approve_first_run = true")
        insert = (
            "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type, state, attempts)"
            " VALUES (%s, 'new', 'x', 'x', 'test.job', %s, %s)"
            " RETURNING start_when_approved IS NOT NULL, available_at > '8999-01-01'"
        )
        values = [next(iter(TENANTS)), state]
        assert unprotected_items.superuser.execute(insert, [*values, 0]).fetchone() == (state is State.QUEUED,) * 2
        with pytest.raises(psycopg.Error, match="without attempts"):
            unprotected_items.superuser.execute(insert, [*values, 1])
