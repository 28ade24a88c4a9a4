"""The keeper never reads a whole table, however much there is of other work."""

from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems.protocol import Answer
from tests.factories.items import add_job_type, enqueue, let_leases_run_out
from tests.factories.many_items import fill
from tests.features.retention.erasing import agree, digest, preview, start

ITEMS = 60_000
EACH_ITS_OWN, FEW = "'bulk-' || n", "'form ' || length('bulk-' || n || 'ref')"  # references of payloads


def rows_read(superuser: Any) -> int:
    """How many rows full scans of the large tables have read."""
    superuser.execute("SELECT pg_stat_force_next_flush()")
    (rows,) = superuser.execute(
        "SELECT sum(seq_tup_read)::bigint FROM pg_stat_user_tables"
        " WHERE relname IN ('work_item', 'payload', 'payload_leftover', 'tombstone')"
    ).fetchone()
    return int(rows)


@pytest.mark.parametrize("payload_ref", [EACH_ITS_OWN, FEW], ids=["each its own", "few"])
def test_the_list_of_payloads_to_delete(tenants: tuple[str, str], superuser: Any, payload_ref: str) -> None:
    """After the first round there are as many as there were due items. The keeper asks every two seconds."""
    fill(superuser, rows=ITEMS, payload_ref=payload_ref)
    superuser.execute(
        "INSERT INTO payload_leftover (tenant_id, payload_ref, due_at)"
        " SELECT %s, 'x' || n, clock_timestamp() FROM generate_series(1, 30000) n",
        [tenants[0]],
    )
    superuser.execute("VACUUM ANALYZE payload_leftover")
    before = rows_read(superuser)
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT count(*) FROM fencewatch.payload_leftovers(1000)")
        assert cursor.fetchone() == (1000,)
    assert rows_read(superuser) == before


def test_an_enqueue_that_is_repeated_with_another_payload(tenants: tuple[str, str], superuser: Any) -> None:
    """It looks whether any item has that payload."""
    add_job_type()
    enqueue(tenants[0], "order-1", payload_ref="form 10")
    fill(superuser, rows=ITEMS, payload_ref=FEW)
    before = rows_read(superuser)
    for name in "abc":
        assert enqueue(tenants[0], "order-1", payload_ref=name).outcome == Answer.REPLAY
    connections["worker"].close()  # which writes its counts
    assert rows_read(superuser) == before


def test_the_erasure_of_a_tenant(olga: Any, otto: Any, tenants: tuple[str, str], superuser: Any) -> None:
    fill(superuser, rows=ITEMS, payload_ref=EACH_ITS_OWN)
    superuser.execute(
        "INSERT INTO payload (tenant_id, payload_ref, body)"
        " SELECT tenant_id, 'x' || n, 'x' FROM tenant, generate_series(1, 3000) n"
    )
    superuser.execute("VACUUM ANALYZE payload")
    erasure = preview(olga, digest(superuser, tenants[0]), None)
    assert [start(olga, erasure), agree(otto, erasure)] == ["Done."] * 2
    let_leases_run_out(superuser)
    with connections["keeper"].cursor() as cursor:
        for maximum in (ITEMS, 500):  # first the items, then all else
            superuser.execute("VACUUM ANALYZE work_item")
            before = rows_read(superuser)
            for _ in range(8):
                cursor.execute("SELECT fencewatch.erase(%s, false)", [maximum])
            assert rows_read(superuser) == before
