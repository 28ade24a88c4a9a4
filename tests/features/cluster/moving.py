"""What tests of moves share: a tenant with rows in every table, and a move that a test can interrupt."""

import json
from collections.abc import Callable
from typing import Any

from django.db import connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.features.cluster.moving.move import Move
from fencewatch.workitems.features.cluster.moving.tables import MOVED
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.features.retention import erasures
from fencewatch.workitems.jobs.stores import store
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from fencewatch.workitems.states import State
from tests.factories.actions import act_on, check_payload_now, reconcile_with
from tests.factories.archive import archive_items
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue, make_item, row
from tests.factories.pauses import pause
from tests.factories.people import add_person
from tests.factories.second_person import request_verb
from tests.fixtures.cluster import TENANTS
from tests.fixtures.several import Three

NORTH, SOUTH = TENANTS
# Each database has its own.
OF_THE_SERVER = ["item_id", "xid", "ended_xid", "part", *(table.number for table in MOVED)]


def move(to: str = "east", *, after_copy: Callable[[], object] = str, **options: Any) -> str:
    """Move North, and return what it said. `after_copy` is called before workers have to rest."""
    said = []

    def say(line: str) -> None:
        said.append(line)
        if line.startswith("workers claim no more"):
            after_copy()

    metadata_sync.sync()
    Move(**{"tenant_id": NORTH, "to": to, "reason": "main is full", "patience": 0, "say": say, **options}).run()
    return "\n".join(said)


def homes(three: Three) -> list[str]:
    """Where North lives."""
    lives_here = "SELECT FROM tenant WHERE tenant_id = %s AND lives_in IS NULL"
    return [name for name, one in three.superusers.items() if one.execute(lives_here, [NORTH]).rowcount]


def contents(superuser: Any, tenant_id: str = NORTH) -> dict[str, list[str]]:
    """A tenant's rows, by table. The digest of an item stands for its number; a row without its item is everybody's."""
    digest = superuser.execute("SELECT tenant_digest::text FROM tenant WHERE tenant_id = %s", [tenant_id]).fetchone()[0]
    columns = "item_id, op_digest::text, tenant_digest::text"
    items = {
        one[0]: one[1:]
        for one in superuser.execute(f"SELECT {columns} FROM items() UNION SELECT {columns} FROM tombstone")
    }
    found: dict[str, list[str]] = {}
    for table in (*(table.name for table in MOVED), "item_key"):
        place = "rank() OVER (PARTITION BY item_id ORDER BY event_id)" if table == "work_event" else "0"
        for one, number in superuser.execute(f"SELECT to_jsonb(t), {place} FROM {table} t"):
            item, of_tenant = items.get(one.get("item_id"), (None, digest))
            if one.get("tenant_id", one.get("tenant_digest", of_tenant)) in (tenant_id, digest):
                kept = {name: value for name, value in one.items() if name not in OF_THE_SERVER}
                found.setdefault(table, []).append(json.dumps([item, number, kept]))
    waiting = (
        "SELECT state || sum(items) FROM waiting_count WHERE tenant_digest = %s GROUP BY state HAVING sum(items) <> 0"
    )
    found["waiting_count"] = [one for (one,) in superuser.execute(waiting, [digest])]
    return {table: sorted(rows) for table, rows in found.items() if rows}


def unknown(tenant: str, operation: str) -> protocol.Claim:
    """An item that may have acted, with an error and a reference."""
    store(tenant_id=tenant, payload_ref=operation, body=b"\\\t\n\x00")
    enqueue(tenant, operation, payload_ref=operation, priority=5)
    claim = claim_one()
    protocol.begin(claim)
    protocol.note_error(claim, kind="ValueError", text='a "text"\n{with, signs}')
    protocol.refer(claim, reference=f"re_{operation}")
    protocol.park(claim, outcome_code="timeout")
    return claim


def fill_every_table(superuser: Any) -> None:
    """Give both tenants rows in each table that moves, nearly all by the product's own ways."""
    add_job_type(settle_seconds=0, publish_outcomes=True, second_person=["reject"])
    add_job_type("test.twins", hold_twins_seconds=3600)
    ada, pia, olga = (add_person(role, None, role=role) for role in ("operator", "approver", "auditor"))
    for tenant in TENANTS:
        reconcile_with(ada, unknown(tenant, "archived"), "happened")
    archive_items(superuser)
    for tenant in TENANTS:
        held = unknown(tenant, "unknown")
        with operator_context(olga.pk, writes=True):
            erasures.place_hold(row(tenant, "unknown")["tenant_digest"], held.op_digest, reason="a court")
        make_item(State.SUCCEEDED, tenant, "succeeded")
        check_payload_now(pia, make_item(State.QUARANTINED, tenant).op_digest, tenant)
        request_verb(pia, "reject", tenant)
        act_on(pia, "replace", make_item(State.FAILED_TERMINAL, tenant, "failed"), operation_id="claimed")
        claim_one()
        enqueue(tenant, payload_hash=b"x" * 32, payload_ref="left over")
        act_on(pia, "replace", failed := make_item(State.FAILED_TERMINAL, tenant, "late"), operation_id="twice")
        protocol.complete(claim_one(), outcome_code="paid")
        protocol.note_rejected(failed, tried="complete", outcome_code="paid")
        enqueue(tenant, "first", job_type="test.twins")
        enqueue(tenant, "twin", job_type="test.twins")
        pause(ada, tenant, "test.twins")
        protocol.reject_intake(b"?", source="queue", reason="unreadable", tenant_id=tenant)
        with connections["owner"].cursor() as cursor:
            cursor.execute(
                "SELECT add_producer(%s, %s, '', sha256(%s), sha256('key'), 1)", [tenant, JOB_TYPE, tenant.encode()]
            )
        superuser.execute(
            "INSERT INTO double_effect (op_digest, tenant_digest, job_type, effects)"
            " SELECT op_digest, tenant_digest, job_type, 2 FROM work_item WHERE (tenant_id, operation_id) = (%s, %s)",
            [tenant, "succeeded"],
        )
        superuser.execute(
            "INSERT INTO task_attempt (item_id, fence, worker, returned)"
            " SELECT item_id, fence, 'worker', '[1.0]' FROM items() WHERE tenant_id = %s AND state = 'succeeded'",
            [tenant],
        )
        superuser.execute("SELECT reserve_payload(%s, 'left over')", [tenant])
        rotate(tenant)


def rotate(tenant: str) -> None:
    """Give all items of the tenant new digests."""
    rotate_tenant_key(tenant_id=tenant, reason="yearly")
    list(redigest(tenant_id=tenant, reason="yearly"))
