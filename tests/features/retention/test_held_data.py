"""A legal hold keeps everything that it covers, for as long as it is in force, and nothing else."""

from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.states import State
from tests.factories import batches
from tests.factories.audit_log import as_superuser_without_guards
from tests.factories.items import add_job_type, enqueue, make_item
from tests.factories.people import add_person
from tests.features.retention.erasing import digest, keeper_works, preview, read, start
from tests.features.retention.rounds import age, found, hold, keep, leftovers, lift_holds, pay, run_round

# Whose data there are beside the work, by kind.
BESIDE = {
    "history of removed work": "SELECT tenant_digest FROM tombstone WHERE has_history",
    "refused messages": "SELECT tenant_digest FROM intake_rejected",
    "refused enqueues": "SELECT tenant_digest FROM enqueue_conflict",
    "outcomes": "SELECT tenant_digest FROM outbox",
    "batches": "SELECT unnest(tenants) FROM batch",
    "payloads": "SELECT tenant_digest FROM payload JOIN tenant USING (tenant_id)",
    "reasons of erasures": "SELECT tenant_digest FROM erasure WHERE why <> ''",
    "reasons in the audit log": (
        "SELECT tenant_digest FROM audit_text JOIN audit_entry USING (entry_id)"
        " WHERE at < clock_timestamp() - interval '3 years' AND tenant_digest IS NOT NULL"
    ),
}


@pytest.fixture
def olga(tenants: tuple[str, str]) -> Any:
    add_job_type(settle_seconds=0, publish_outcomes=True)
    return add_person("olga", *tenants, role="auditor")


def leave_traces(ada: Any, olga: Any, superuser: Any, tenant: str) -> None:
    """Everything that can stand beside the work of a tenant. The item itself is removed."""
    removed = pay(tenant, "removed")
    age(superuser, [removed], days=400)
    run_round(superuser, times=2)
    doubtful = make_item(State.UNKNOWN, tenant)
    batches.start(ada, batches.preview(ada, "redrive", [doubtful.op_digest]))
    assert enqueue(tenant, payload_hash=b"\1" * 32).outcome == Answer.CONFLICT
    protocol.reject_intake(tenant_id=tenant, source="queue", reason="unparseable", body=b"?")
    PostgresPayloads().put(tenant_id=tenant, payload_ref="of-nobody", body=b"{}")
    erasure = preview(olga, digest(superuser, tenant), ["never-seen"])
    assert start(olga, erasure) == "Done."
    keeper_works(superuser)


def four_years_go_by(superuser: Any) -> None:
    ago = "clock_timestamp() - interval '4 years'"
    for table, column in {
        "tombstone": "ended_at",
        "intake_rejected": "seen_to_at",
        "enqueue_conflict": "seen_to_at",
        "outbox": "at",
        "payload": "stored_at",
        "erasure": "ended_at",
    }.items():
        superuser.execute(f"UPDATE {table} SET {column} = {ago}")
    superuser.execute(f"UPDATE batch SET stage = 'ended', ended_as = 'finished', ended_at = {ago}")
    as_superuser_without_guards(superuser, f"UPDATE audit_entry SET at = {ago}")


def beside(superuser: Any) -> dict[str, set[bytes]]:
    return {kind: {bytes(tenant) for (tenant,) in superuser.execute(query)} for kind, query in BESIDE.items()}


def test_nothing_of_a_tenant_on_hold_is_forgotten_until_the_hold_ends(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    ada = add_person("ada", *tenants)
    for tenant in tenants:
        leave_traces(ada, olga, superuser, tenant)
    hold(olga, superuser, tenants[1])
    lift_holds(olga)
    four_years_go_by(superuser)
    keep("outcome", 30)
    hold(olga, superuser, tenants[0])
    held, free = (digest(superuser, tenant) for tenant in tenants)
    assert beside(superuser) == {kind: {held, free} for kind in BESIDE}
    tasks.forget()
    assert beside(superuser) == {kind: {held} for kind in BESIDE}
    lift_holds(olga)
    tasks.forget()
    assert beside(superuser) == {kind: set() for kind in BESIDE}


def test_retention_removes_and_counts_only_what_no_hold_covers(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    claims = {(tenant, name): pay(tenant, name) for tenant in tenants for name in ("a", "b", "young")}
    age(superuser, [claim for (_, name), claim in claims.items() if name != "young"], days=400)
    hold(olga, superuser, tenants[0])
    hold(olga, superuser, tenants[1], claims[tenants[1], "a"])
    counts = "SELECT items, due, held, due_since IS NOT NULL FROM retention_count"
    run_round(superuser)
    assert superuser.execute(counts).fetchall() == [(6, 1, 3, True)]
    run_round(superuser, times=2)
    assert found(superuser, "work_item", "operation_id") == claims.keys() - {(tenants[1], "b")}
    assert found(superuser, "payload", "payload_ref") == claims.keys() - {(tenants[1], "b")}
    assert superuser.execute(counts).fetchall() == [(5, 0, 3, False)]
    superuser.execute("UPDATE tombstone SET ended_at = ended_at - interval '400 days'")
    tasks.forget()
    assert superuser.execute("SELECT has_history FROM tombstone").fetchall() == [(False,)]


def test_an_object_in_the_bucket_stays_if_its_work_is_held_before_it_is_deleted(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    keep("work", None, state="succeeded")
    keep("payload", 90)
    claims = {(tenant, name): pay(tenant, name) for tenant in tenants for name in ("a", "b")}
    age(superuser, claims.values(), days=100)
    run_round(superuser, in_bucket=True)
    superuser.execute("UPDATE payload_leftover SET due_at = due_at - interval '25 hours'")
    hold(olga, superuser, tenants[0])
    hold(olga, superuser, tenants[1], claims[tenants[1], "a"])
    assert leftovers() == {(tenants[1], "b")}
    lift_holds(olga)
    assert leftovers() == claims.keys() - {(tenants[1], "b")}


def test_an_erasure_leaves_out_the_operations_of_a_tenant_on_hold_and_no_others(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    for tenant in tenants:
        pay(tenant, "grace-1")
    superuser.execute("DELETE FROM outbox")  # a broker has them
    hold(olga, superuser, tenants[1])
    lift_holds(olga)
    hold(olga, superuser, tenants[0])
    erasures = [preview(olga, digest(superuser, tenant), ["grace-1"]) for tenant in tenants]
    assert [start(olga, erasure) for erasure in erasures] == ["Done."] * 2
    keeper_works(superuser)
    assert [read(olga, erasure).still_there for erasure in erasures] == [{"held": 1}, {}]
    assert found(superuser, "work_item", "operation_id") == {(tenants[0], "grace-1")}
    assert found(superuser, "payload", "payload_ref") == {(tenants[0], "grace-1")}


def test_a_held_item_keeps_more_than_its_latest_errors(olga, tenants, superuser):
    claims = [make_item(State.CLAIMED, tenant) for tenant in tenants]
    hold(olga, superuser, tenants[0], claims[0])
    for claim in claims * 22:
        protocol.note_error(claim, kind="ValueError", text="no account")
    assert superuser.execute("SELECT count(*) FROM handler_error GROUP BY item_id ORDER BY item_id").fetchall() == [
        (22,),
        (20,),
    ]
