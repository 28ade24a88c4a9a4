"""A large step of a backfill first tries a plain INSERT, and ends as an ordinary enqueue would."""

from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest
from django.db import transaction

from fencewatch.workitems.errors import UnknownTenant
from fencewatch.workitems.jobs.backfill import Backfilled, NewWork, backfill
from fencewatch.workitems.states import State
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, guard_off, make_item, row
from tests.factories.tombstones import age_items, hour_goes_by, retire

# Rows that a subtransaction wrote have another xmin than the transaction that the history names.
BY_SHORTCUT = "SELECT count(*) FROM work_item w JOIN work_event e USING (item_id) WHERE w.xmin::text <> e.xid::text"
COUNTS = "SELECT (SELECT count(*) FROM work_item), (SELECT count(*) FROM item_key), (SELECT count(*) FROM payload)"


def new(tenant: str, operation: str = "op-1", **more: Any) -> NewWork:
    return replace(NewWork(tenant_id=tenant, operation_id=operation, job_type=JOB_TYPE, body=b"{}"), **more)


def among_usual(*special: NewWork, tenant: str) -> Backfilled:
    return backfill([*(new(tenant, f"usual-{number}") for number in range(60)), *special])


def test_the_shortcut_writes_the_rows_of_an_ordinary_enqueue(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(max_attempts=2, priority=3, system="bank")
    work = [
        new(tenant, f"{number} {name}", job_type=name, body=b"%d" % number)
        for tenant in tenants
        for name in (JOB_TYPE, "test.unregistered")
        for number in range(15)
    ]
    work[0] = replace(work[0], available_at=datetime(2100, 1, 1, tzinfo=UTC), priority=-1)
    work[1] = replace(work[1], available_at=datetime(2001, 1, 1, tzinfo=UTC), priority=0)
    rows = (
        "SELECT to_jsonb(w) - '{item_id,enqueued_at,updated_at,available_at,payload_ref}'::text[], e.verb, p.body,"
        " updated_at = enqueued_at, nullif(available_at, enqueued_at), to_jsonb(k)"
        " FROM work_item w JOIN work_event e USING (item_id) JOIN payload p USING (tenant_id, payload_ref)"
        " JOIN item_key k USING (op_digest) ORDER BY w.tenant_id, w.operation_id"
    )
    for half in (work[:30], work[30:]):
        backfill(half)
    ordinary = superuser.execute(rows).fetchall()
    assert (len(ordinary), superuser.execute(BY_SHORTCUT).fetchone()) == (60, (0,))
    with guard_off(superuser):
        superuser.execute("DELETE FROM work_item; DELETE FROM item_key")
    assert backfill(work) == Backfilled(enqueued=60)
    assert superuser.execute(BY_SHORTCUT).fetchone() == (60,)
    assert superuser.execute(rows).fetchall() == ordinary


def test_a_transaction_gets_one_subtransaction_at_most(tenants: tuple[str, str], superuser: Any) -> None:
    with transaction.atomic(using="worker"):
        for tenant in tenants:
            among_usual(tenant=tenant)
    assert superuser.execute(BY_SHORTCUT).fetchone() == (60,)


def test_replays_conflicts_and_repeats_are_found(tenants: tuple[str, str], superuser: Any) -> None:
    north, south = tenants
    assert among_usual(new(north), new(north), tenant=north) == Backfilled(enqueued=61, replays=1)
    found = among_usual(new(north, body=b"other"), tenant=south)
    assert found == Backfilled(enqueued=60, conflicts=1, conflicting=[(north, "op-1")])
    assert superuser.execute(COUNTS).fetchone() == (121, 121, 121)


def test_an_operation_that_retention_has_removed_is_a_replay(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    make_item(State.SUCCEEDED, tenants[0])
    age_items(superuser)
    retire()
    hour_goes_by(superuser)
    assert retire() == (0, 1)
    assert among_usual(new(tenants[0]), tenant=tenants[0]) == Backfilled(enqueued=60, replays=1)
    assert superuser.execute(COUNTS).fetchone() == (60, 60, 60)


def test_an_item_that_needs_approval_waits_for_it(tenants: tuple[str, str]) -> None:
    held = add_job_type("test.held", approve_first_run=True)
    assert among_usual(new(tenants[0], job_type=held), tenant=tenants[0]) == Backfilled(enqueued=61)
    assert row(tenants[0])["start_when_approved"] is not None


def test_a_key_row_without_its_item_is_no_obstacle(tenants: tuple[str, str], superuser: Any) -> None:
    enqueue(tenants[0])
    with guard_off(superuser):
        superuser.execute("DELETE FROM work_item")
    assert among_usual(new(tenants[0]), tenant=tenants[0]) == Backfilled(enqueued=61)


def test_an_unknown_tenant_fails_the_step(tenants: tuple[str, str], superuser: Any) -> None:
    with pytest.raises(UnknownTenant):
        among_usual(new("nobody"), tenant=tenants[0])
    assert superuser.execute(COUNTS).fetchone() == (0, 0, 0)
