"""Retention and erasures beside a rotation of keys, which changes the digests of their operations."""

from concurrent.futures import Future
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from tests.factories.items import add_job_type
from tests.factories.tombstones import hour_goes_by
from tests.features.retention.erasing import digest, preview, start
from tests.features.retention.rounds import age, pay, run_round
from tests.fixtures.threads import start_until_it_waits

ERASE = "SELECT more FROM fencewatch.erase(500, false)"
RETIRE = "SELECT removed FROM fencewatch.retire(1000, false)"


@pytest.fixture(autouse=True)
def job_types(tenants: tuple[str, str]) -> None:
    add_job_type()


def step(statement: str) -> Any:
    with connections["keeper"].cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone()


def start_new_digests(superuser: Any, tenant: str, table: str) -> Future[Any]:
    """They wait until the caller's transaction unlocks this table's rows."""
    superuser.execute(f"SELECT FROM {table} FOR UPDATE")
    return start_until_it_waits(lambda: sum(done.changed for done in redigest(tenant_id=tenant)), superuser)


def test_an_erasure_waits_for_the_new_digests(olga: Any, tenants: tuple[str, str], superuser: Any) -> None:
    """Otherwise each would have a row that the other one needs."""
    pay(tenants[0], "order-1")
    assert start(olga, preview(olga, digest(superuser, tenants[0]), ["order-1"])) == "Done."
    step(ERASE)
    hour_goes_by(superuser)
    superuser.execute(
        "UPDATE erasure SET due_at = clock_timestamp(); UPDATE erasure_item SET looked_at = looked_at - interval '1 hour'"
    )
    rotate_tenant_key(tenant_id=tenants[0])
    with superuser.transaction():
        changed = start_new_digests(superuser, tenants[0], "tombstone")
        erasure = start_until_it_waits(lambda: step(ERASE), superuser, count=2)
    assert (changed.result(), erasure.result()) == (1, (True,))


def test_retention_leaves_the_table_alone_while_digests_change(tenants: tuple[str, str], superuser: Any) -> None:
    """Otherwise an item could get two tombstones, and an erasure would find only one of them."""
    age(superuser, [pay(tenants[0], "order-1")], days=400)
    rotate_tenant_key(tenant_id=tenants[0])
    with superuser.transaction():
        changed = start_new_digests(superuser, tenants[0], "item_key")
        assert step(RETIRE) == (0,)
        assert superuser.execute("SELECT count(*) FROM tombstone").fetchone() == (0,)
    assert changed.result() == 1
    run_round(superuser, times=2)
    assert superuser.execute("SELECT digest_key_version FROM tombstone").fetchall() == [(2,)]
