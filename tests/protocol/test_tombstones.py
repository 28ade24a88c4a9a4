"""Tombstones: how they answer a later enqueue, and when retention may remove the row of an ended item."""

import uuid
from collections.abc import Callable
from contextlib import nullcontext, suppress
from typing import Any

import psycopg
import pytest
from django.db import OperationalError, connections, transaction

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.operations.perform import perform_action
from fencewatch.workitems.protocol import Answer, Claim
from fencewatch.workitems.states import State
from tests.factories.actions import seen
from tests.factories.items import HASH, add_job_type, enqueue, guard_off, make_item
from tests.factories.people import add_person
from tests.factories.tombstones import age_items, hour_goes_by, retire
from tests.fixtures.threads import start_until_it_waits


@pytest.fixture
def retired(tenants: tuple[str, str], superuser: Any) -> Claim:
    add_job_type()
    claim = make_item(State.SUCCEEDED, tenants[0])
    make_item(State.UNKNOWN, tenants[0], "op-2")
    age_items(superuser)
    assert retire() == (1, 0)
    hour_goes_by(superuser)
    assert retire() == (0, 1)
    return claim


def test_a_removed_item_still_answers_as_replay_or_conflict(retired: Claim, superuser: Any) -> None:
    assert superuser.execute("SELECT operation_id FROM work_item").fetchall() == [("op-2",)]
    again = enqueue(retired.tenant_id)
    assert (again.outcome, again.state, again.outcome_code, again.op_digest) == (
        Answer.REPLAY, State.SUCCEEDED, "done", retired.op_digest,
    )  # fmt: skip
    assert enqueue(retired.tenant_id, payload_hash=b"\1" * 32).outcome == Answer.CONFLICT
    assert enqueue(retired.tenant_id, job_type="test.other").outcome == Answer.CONFLICT
    with connections["worker"].cursor() as cursor:
        cursor.execute(
            "SELECT outcome, state FROM fencewatch.enqueue(%s, 'op-1', %s, 'ref', 'test.job')",
            [retired.tenant_id, HASH],
        )
        assert cursor.fetchone() == ("replay", "succeeded")
    assert protocol.claim(job_type="test.job", worker="w") == []
    assert superuser.execute("SELECT count(*) FROM work_item WHERE operation_id = 'op-1'").fetchone() == (0,)


def test_a_foreign_producers_insert_of_a_removed_item_is_skipped(
    retired: Claim, tenants: tuple[str, str], foreign: Any
) -> None:
    enqueue(tenants[1])  # the same id in another tenant
    made = foreign.execute(
        "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref) VALUES (%s, 'op-1', %s, 'r')"
        " ON CONFLICT (tenant_id, operation_id) DO NOTHING RETURNING operation_id",
        [retired.tenant_id, HASH],
    ).fetchall()
    assert made == []


def test_a_tombstone_does_not_count_for_another_tenant(retired: Claim, tenants: tuple[str, str]) -> None:
    assert enqueue(tenants[1]).outcome == Answer.ENQUEUED
    assert enqueue(tenants[0]).outcome == Answer.REPLAY  # although another tenant has a row with that id again


def test_a_producer_in_another_language_gets_a_conflict_for_another_payload_or_job_type(retired: Claim) -> None:
    offers = {(HASH, "test.job"): "replay", (b"\1" * 32, "test.job"): "conflict", (HASH, "test.other"): "conflict"}
    with connections["worker"].cursor() as cursor:
        for offer, answer in offers.items():
            cursor.execute(
                "SELECT outcome FROM fencewatch.enqueue(%s, 'op-1', %s, 'ref', %s)", [retired.tenant_id, *offer]
            )
            assert cursor.fetchone() == (answer,)


def test_a_tombstone_answers_after_the_tenants_key_was_rotated(retired: Claim) -> None:
    from fencewatch.workitems.operations.rotation import rotate_tenant_key

    rotate_tenant_key(tenant_id=retired.tenant_id)
    assert enqueue(retired.tenant_id).outcome == Answer.REPLAY


def test_a_row_stays_for_an_hour_after_its_tombstone_was_written(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    make_item(State.SUCCEEDED, tenants[0])
    age_items(superuser)
    assert [retire(), retire()] == [(1, 0), (0, 0)]  # the tombstone is younger than an hour
    assert enqueue(tenants[0]).outcome == Answer.REPLAY
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET outcome_code = 'other'")  # as a later verb could do
    hour_goes_by(superuser)
    assert retire() == (1, 0)  # the tombstone is written again, and its hour starts again


@pytest.mark.parametrize("state", [state for state in State if state not in (State.SUCCEEDED, State.FAILED_TERMINAL)])
def test_only_ended_items_get_a_tombstone(tenants: tuple[str, str], superuser: Any, state: State) -> None:
    add_job_type()
    make_item(state, tenants[0])
    age_items(superuser)
    assert retire() == (0, 0)


def test_a_row_without_a_tombstone_cannot_be_removed(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    make_item(State.SUCCEEDED, tenants[0])
    for role in (None, "fencewatch_keeping"):
        if role:
            superuser.execute(f"SET ROLE {role}")
        with pytest.raises(psycopg.Error, match="never removed"):
            superuser.execute("DELETE FROM work_item")
    superuser.execute("RESET ROLE")


@pytest.mark.parametrize("statement", ["DELETE FROM tombstone", "TRUNCATE tombstone"])
def test_tombstones_cannot_be_removed(retired: Claim, superuser: Any, statement: str) -> None:
    with pytest.raises(psycopg.Error, match="never removed"):
        superuser.execute(statement)


def test_enqueue_many_handles_new_existing_and_removed_ids(retired: Claim, superuser: Any) -> None:
    new = f"op-{uuid.uuid4()}"
    items = [
        protocol.NewItem(
            tenant_id=retired.tenant_id, operation_id=name, payload_hash=HASH, payload_ref=name, job_type="test.job"
        )
        for name in ("op-1", new, "op-2", new)
    ]
    assert [answer.outcome for answer in protocol.enqueue_many(items)] == [
        Answer.REPLAY, Answer.ENQUEUED, Answer.REPLAY, Answer.REPLAY,
    ]  # fmt: skip
    left = superuser.execute("SELECT payload_ref FROM payload_leftover").fetchall()
    assert left == [("op-1",), ("op-2",)], "one is removed, and the other one has another payload"


def test_a_plain_insert_during_a_removal_adds_nothing(tenants: tuple[str, str], superuser: Any, foreign: Any) -> None:
    """If the insert waited for the keeper, which removes the row, it would take its place, and run again."""
    add_job_type()
    make_item(State.SUCCEEDED, tenants[0])
    age_items(superuser)
    assert retire() == (1, 0)
    hour_goes_by(superuser)
    insert = (
        "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref) VALUES (%s, 'op-1', %s, 'r')"
        " ON CONFLICT (tenant_id, operation_id) DO NOTHING"
    )
    with superuser.transaction():
        superuser.execute("SELECT fencewatch.bury(ARRAY[%s], ARRAY['op-1'])", [tenants[0]])
        assert foreign.execute(insert, [tenants[0], HASH]).rowcount == 0
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (0,)


# ----------------------------------------------------------------------------------------------------------------
# Which rows are removed
# ----------------------------------------------------------------------------------------------------------------
# Changes of a tombstone, and how many tombstones the next retirement then writes and how many rows it removes.
DIFFERENCES = {
    "none": ("fence = fence", (0, 1)),
    "of another operation": ("op_digest = sha256(op_digest)", (1, 0)),
    "with another payload": ("payload_hash = sha256(payload_hash)", (0, 0)),
    "with another state": ("state = 'failed_terminal'", (1, 0)),
    "with another fence": ("fence = fence - 1", (1, 0)),
    "with another outcome": ("outcome_code = 'other'", (1, 0)),
    "written within the last hour": ("written_at = clock_timestamp()", (0, 0)),
    "written by a transaction that has not ended on this server": ("xid = '9000000000000000000'", (1, 0)),
}


@pytest.fixture
def item_with_tombstone(tenants: tuple[str, str], superuser: Any) -> Claim:
    """An item that still has its row, and a tombstone that is older than an hour."""
    add_job_type()
    claim = make_item(State.SUCCEEDED, tenants[0])
    age_items(superuser)
    assert retire() == (1, 0)
    hour_goes_by(superuser)
    return claim


@pytest.mark.usefixtures("item_with_tombstone")
def test_a_row_can_be_removed_only_if_its_tombstone_is_equal_and_old_enough(superuser: Any) -> None:
    def is_removed(change: str, role: str = "fencewatch_keeping") -> bool:
        with superuser.transaction(force_rollback=True):
            superuser.execute(f"UPDATE tombstone SET {change}")
            superuser.execute(f"SET LOCAL ROLE {role}")
            with suppress(psycopg.OperationalError):  # FW003
                return bool(superuser.execute("DELETE FROM work_item").rowcount)
        return False

    assert [name for name, (change, _) in DIFFERENCES.items() if is_removed(change)] == ["none"]
    assert not is_removed("fence = fence", role="none")  # the superuser


def test_retention_skips_rows_with_a_different_or_a_new_tombstone(item_with_tombstone: Claim, superuser: Any) -> None:
    item, found = item_with_tombstone, {}
    for name, (change, _) in DIFFERENCES.items():
        with superuser.transaction(force_rollback=True):
            superuser.execute(f"UPDATE tombstone SET {change}")
            found[name] = superuser.execute(
                "SELECT tombstones, removed FROM fencewatch.bury(%s, %s)", [[item.tenant_id], [item.operation_id]]
            ).fetchone()
    assert found == {name: expected for name, (_, expected) in DIFFERENCES.items()}


@pytest.mark.usefixtures("item_with_tombstone")
def test_retention_keeps_a_row_for_the_given_time_although_it_has_a_tombstone() -> None:
    assert retire(keep_days=60) == (0, 0)
    assert retire(keep_days=30) == (0, 1)


def test_an_item_that_has_just_ended_gets_no_tombstone(tenants: tuple[str, str]) -> None:
    add_job_type()
    make_item(State.SUCCEEDED, tenants[0])
    assert retire(keep_days=1) == (0, 0)


def keys(superuser: Any, table: str) -> Any:
    return superuser.execute(f"SELECT op_digest, tenant_id, operation_id FROM {table} ORDER BY 1").fetchall()


def test_retention_removes_nothing_of_other_items(
    item_with_tombstone: Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    """
    The other items ended in the same way under the same fence, with the same id in another tenant or with another id.
    """
    neighbours = [make_item(State.SUCCEEDED, tenants[1], "op-1"), make_item(State.SUCCEEDED, tenants[0], "op-2")]
    assert {claim.fence for claim in neighbours} == {item_with_tombstone.fence}
    age_items(superuser)
    key, until = "tenant_id, operation_id, item_id, tenant_digest, job_type, fence", "clock_timestamp()"
    for table, columns, values in (
        ("reconcile_run", f"{key}, expires_at", f"{key}, {until}"),
        ("payload_check", f"{key}, expires_at", f"{key}, {until}"),
        ("handler_error", "item_id, fence, kind, text", "item_id, fence, 'ValueError', ''"),
        ("provider_reference", "item_id, reference, fence", "item_id, 're_3PqX', fence"),
        (
            "second_person_request",
            (
                "item_id, op_digest, tenant_digest, job_type, verb, state, fence, payload_hash, why,"
                " requested_by, expires_at"
            ),
            f"item_id, op_digest, tenant_digest, job_type, 'redrive', state, fence, payload_hash, '', 1, {until}",
        ),
    ):
        superuser.execute(f"INSERT INTO {table} ({columns}) SELECT {values} FROM work_item")
    assert retire() == (2, 1)
    left = superuser.execute("SELECT item_id FROM work_item ORDER BY 1").fetchall()
    assert len(left) == 2
    for table in ("reconcile_run", "payload_check", "handler_error", "provider_reference", "second_person_request"):
        assert superuser.execute(f"SELECT item_id FROM {table} ORDER BY 1").fetchall() == left, table
    assert keys(superuser, "item_key") == keys(superuser, "work_item")


def test_retention_does_not_remove_a_row_that_a_person_replaces_meanwhile(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    claim = make_item(State.FAILED_TERMINAL, tenants[0])
    age_items(superuser)
    assert retire() == (1, 0)
    hour_goes_by(superuser)
    seen_item = seen(tenants[0])
    with operator_context(add_person("pia", tenants[0], role="approver").pk, writes=True):
        assert (
            perform_action("replace", claim.op_digest, seen_item, {"payload": b"{}", "operation": ""}).outcome
            == "applied"
        )
        retirement = start_until_it_waits(retire, superuser)
    assert retirement.result() == (1, 0)  # the row got a new fence, so its tombstone is written again


def test_each_removed_operation_answers_for_itself(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    states = {"a": State.SUCCEEDED, "b": State.FAILED_TERMINAL}
    for name, state in states.items():
        make_item(state, tenants[0], name)
    enqueue(tenants[0], "waits")
    age_items(superuser)
    retire()
    hour_goes_by(superuser)
    assert retire() == (0, 2)
    assert {name: enqueue(tenants[0], name).state for name in states} == states
    waiting = superuser.execute("SELECT tombstones, removed FROM fencewatch.bury(%s, '{waits}')", [[tenants[0]]])
    assert waiting.fetchone() == (0, 0)


@pytest.fixture
def age_snapshots(superuser: Any) -> Callable[[], object]:
    """A function that makes all present snapshots too old, as 50 minutes would. Open transactions see a sequence."""
    (definition,) = superuser.execute("SELECT pg_get_functiondef('fencewatch.require_recent'::regproc)").fetchone()
    oldest = "clock_timestamp() - interval '50 minutes'"
    assert oldest in definition
    superuser.execute("CREATE SEQUENCE fencewatch.cutoff; GRANT SELECT ON cutoff TO PUBLIC")
    superuser.execute(definition.replace(oldest, "(SELECT to_timestamp(last_value / 1e6) FROM fencewatch.cutoff)"))
    return lambda: superuser.execute("SELECT setval('cutoff', (extract(epoch FROM now()) * 1e6)::bigint)")


@pytest.mark.parametrize(("isolation", "may_enqueue"), [("READ COMMITTED", True), ("REPEATABLE READ", False)])
def test_a_transaction_that_cannot_see_a_removal_soon_enqueues_nothing_more(
    tenants: tuple[str, str], isolation: str, may_enqueue: bool, age_snapshots: Callable[[], object]
) -> None:
    """Its snapshot may be older than the tombstone, so it could run a removed operation again."""
    with transaction.atomic(using="worker"), connections["worker"].cursor() as cursor:
        cursor.execute(f"SET TRANSACTION ISOLATION LEVEL {isolation}")
        assert enqueue(tenants[0], "at-once").outcome == Answer.ENQUEUED
        age_snapshots()
        with nullcontext() if may_enqueue else pytest.raises(OperationalError, match="too old to enqueue"):
            assert enqueue(tenants[0], "later").outcome == Answer.ENQUEUED


def test_an_enqueue_that_waited_too_long_for_another_one_adds_nothing(
    tenants: tuple[str, str], superuser: Any, age_snapshots: Callable[[], object]
) -> None:
    items = [
        protocol.NewItem(
            tenant_id=tenants[0], operation_id=name, payload_hash=HASH, payload_ref=name, job_type="test.job"
        )
        for name in ("in-another-transaction", "removed-meanwhile")
    ]
    with transaction.atomic(using="worker"):
        enqueue(tenants[0], "in-another-transaction")
        late = start_until_it_waits(lambda: protocol.enqueue_many(items), superuser)
        age_snapshots()
    with pytest.raises(OperationalError, match="too old to enqueue"):
        late.result()
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (1,)
