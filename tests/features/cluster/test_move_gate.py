"""A database takes nothing for a tenant that lives in another one."""

from collections.abc import Callable
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import LivesElsewhere
from fencewatch.workitems.jobs import producer, stores
from fencewatch.workitems.jobs.backfill import NewWork, backfill
from fencewatch.workitems.protocol.enqueue import NewItem
from tests.factories.items import HASH, JOB_TYPE, enqueue


def item(tenant: str) -> NewItem:
    return NewItem(tenant_id=tenant, operation_id="new", payload_hash=HASH, payload_ref="ref", job_type=JOB_TYPE)


def plain(statement: str, *, using: str = "worker") -> Callable[[str], None]:
    def run(tenant: str) -> None:
        with LivesElsewhere.if_told(), connections[using].cursor() as cursor:
            cursor.execute(statement, [tenant])

    return run


WAYS: dict[str, Callable[[str], object]] = {
    "enqueue": lambda tenant: enqueue(tenant, "new"),
    "replay": enqueue,
    "many": lambda tenant: protocol.enqueue_many([item("tenant-south"), item(tenant)]),
    "intake": plain(
        "SELECT fencewatch.take_in(ARRAY[%s], '{new}', '{hash}', '{ref}', '{test.job}', NULL, '{body}', NULL, NULL, NULL)",
        using="intake",
    ),
    "backfill": lambda tenant: backfill([NewWork(tenant_id=tenant, operation_id="new", job_type=JOB_TYPE, body=b"{}")]),
    "rejected": lambda tenant: protocol.reject_intake(b"?", source="q", reason="why", tenant_id=tenant, using="intake"),
    "submit": lambda tenant: producer.submit(
        [producer.Call(operation_id="new", job_type=JOB_TYPE, body=b"{}")], tenant=tenant, using="worker"
    ),
    "store": lambda tenant: stores.store(tenant_id=tenant, payload_ref="ref", body=b"{}"),
    "bucket": plain("SELECT fencewatch.needs_payload(%s, 'ref')", using="intake"),
    "plain item": plain(
        "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref) VALUES (%s, 'plain', 'h', 'ref')"
    ),
    "plain payload": plain("INSERT INTO payload (tenant_id, payload_ref, body) VALUES (%s, 'plain', '')"),
}


@pytest.mark.parametrize(
    "how",
    [
        "UPDATE tenant SET lives_in = 'east' WHERE label = 'North'",
        "UPDATE tenant SET lives_in = 'east' WHERE label = 'North'; DELETE FROM tenant_key WHERE tenant_id ~ 'north'",
        "SELECT pg_advisory_lock(gate_of(tenant_digest)) FROM tenant WHERE label = 'North'",
    ],
    ids=["it has just left", "its keys are gone", "it is being handed over"],
)
def test_every_way_in_names_the_other_database_and_serves_other_tenants(
    how: str, tenants: tuple[str, str], superuser: Any
) -> None:
    north, south = tenants
    superuser.execute("UPDATE tenant SET leaves_for = 'east' WHERE label = 'North'")
    enqueue(north)
    superuser.execute(how)
    for name, way in WAYS.items():
        with pytest.raises(LivesElsewhere) as told:
            way(north)
        assert told.value.database == "east", name
        way(south)
    superuser.execute("SELECT pg_advisory_unlock_all()")
