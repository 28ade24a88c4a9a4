"""A worker can write notes only to the history of its own item, and only under its own claim."""

from typing import Any

import pytest
from django.db import DatabaseError, connections

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, claim_one, enqueue, let_leases_run_out, make_item, row

NOTES = {
    "note": lambda claim: protocol.note_reconcile(claim, verdict="happened", evidence={}),
    "note_error": lambda claim: protocol.note_error(claim, kind="ValueError", text="no account"),
    "note_rejected": lambda claim: protocol.note_rejected(claim._replace(fence=claim.fence - 1), tried="begin"),
}


def noted_events(superuser: Any) -> list[tuple[Any, ...]]:
    """Tenant, operation and verb of each history entry, without enqueues and claims."""
    found = superuser.execute(
        "SELECT w.tenant_id, w.operation_id, e.verb FROM work_event e JOIN work_item w USING (item_id)"
        " WHERE e.verb NOT IN ('enqueue', 'claim') ORDER BY e.event_id"
    )
    return list(found.fetchall())


@pytest.mark.parametrize(
    ("name", "verb"), [("note", "reconcile"), ("note_error", "error"), ("note_rejected", "rejected")]
)
def test_a_note_is_written_only_to_the_history_of_its_own_item(
    name: str, verb: str, claims: list[Claim], superuser: Any
) -> None:
    expected = []
    for claim in claims:
        NOTES[name](claim)
        expected.append((claim.tenant_id, claim.operation_id, verb))
        assert noted_events(superuser) == expected


def test_under_an_earlier_fence_a_worker_can_write_only_a_late_outcome(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    enqueue(tenants[0])
    earlier = claim_one()
    let_leases_run_out(superuser)
    assert claim_one().worker == earlier.worker
    with pytest.raises(OwnershipLost):
        NOTES["note"](earlier)
    assert not NOTES["note_error"](earlier)
    assert protocol.note_rejected(earlier, tried="complete", outcome_code="paid")
    assert [verb for *_, verb in noted_events(superuser)] == ["takeover", "late_outcome"]


@pytest.mark.parametrize(("verb", "detail"), [("claim", "{}"), ("check", f'{{"found": "{"x" * 8_000}"}}')])
def test_a_note_has_one_of_two_kinds_and_a_limited_length(verb: str, detail: str, claims: list[Claim]) -> None:
    key = [claims[0].tenant_id, claims[0].operation_id, claims[0].fence, claims[0].worker]
    with (
        connections["worker"].cursor() as cursor,
        pytest.raises(DatabaseError, match="a note is a reconcile or a check"),
    ):
        cursor.execute("SELECT fencewatch.note(%s, %s, %s, %s, %s, 'ok', %s::jsonb)", [*key, verb, detail])


# -- Errors -----------------------------------------------------------------------------------------------------------


def test_a_reconcilers_error_is_stored_only_for_its_own_open_run(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    make_item(State.CLAIMED, tenants[1])  # another item with the same fence
    asked = make_item(State.UNKNOWN, tenants[0])._replace(worker="host/9/rec")
    other = row(tenants[1])["item_id"]
    superuser.execute(
        "INSERT INTO reconcile_run (tenant_id, operation_id, item_id, tenant_digest, job_type, fence, owner,"
        " asked_at, expires_at)"
        " SELECT tenant_id, operation_id, item_id, tenant_digest, job_type, fence, 'host/9/rec',"
        " clock_timestamp(), clock_timestamp()"
        "   FROM work_item WHERE state = 'unknown'"
    )
    kept = {}
    for change in (
        "owner = owner",
        f"item_id = {other}",
        "fence = fence - 1",
        "owner = 'host/9/other'",
        "ended_at = clock_timestamp(), ended_as = 'expired'",
    ):
        with superuser.transaction(force_rollback=True):
            superuser.execute(f"UPDATE reconcile_run SET {change}")
            (kept[change],) = superuser.execute(
                "SELECT fencewatch.note_error(%s, 'op-1', %s, %s, 'TimeoutError', 'nobody answers')",
                [asked.tenant_id, asked.fence, asked.worker],
            ).fetchone()
    assert [change for change, is_kept in kept.items() if is_kept] == ["owner = owner"]


def test_the_limit_of_error_texts_counts_for_each_item(claims: list[Claim], superuser: Any) -> None:
    mine, other = (row(claim.tenant_id, claim.operation_id)["item_id"] for claim in claims[:2])
    for item, texts in ((other, 5), (mine, 20), (other, 5)):
        superuser.execute(
            "INSERT INTO handler_error (item_id, fence, kind, text) SELECT %s, 1, 'x', 'x' FROM generate_series(1, %s)",
            [item, texts],
        )
    NOTES["note_error"](claims[0])
    found = superuser.execute("SELECT item_id, count(*) FROM handler_error GROUP BY item_id").fetchall()
    assert dict(found) == {mine: 20, other: 10}
