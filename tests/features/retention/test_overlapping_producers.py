"""A payload stays for a producer that stores it again while another producer, which then rolls back, does the same."""

import pytest
from django.db import transaction

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.retention import payloads, tasks
from fencewatch.workitems.jobs.stores import PostgresPayloads
from tests.factories.items import add_job_type, enqueue
from tests.factories.tombstones import store_long_ago
from tests.features.retention.rounds import days_pass, found
from tests.fixtures.threads import start_until_it_waits


@pytest.fixture(params=["database", "bucket"])
def store(request, tenants, superuser):
    """A store in which the payloads `prices` and `form` of both tenants are due for deletion."""
    add_job_type()
    chosen = request.getfixturevalue("payloads_in_bucket") if request.param == "bucket" else PostgresPayloads()
    for tenant, name in everything(tenants):
        chosen.put(tenant_id=tenant, payload_ref=name, body=b"{}")
        superuser.execute(
            "INSERT INTO payload_leftover (tenant_id, payload_ref, due_at) VALUES (%s, %s, now())", [tenant, name]
        )
    store_long_ago(superuser)
    return chosen


def everything(tenants):
    return {(tenant, name) for tenant in tenants for name in ("prices", "form")}


def stored(store, tenants):
    return {(tenant, name) for tenant, name in everything(tenants) if store.exists(tenant_id=tenant, payload_ref=name)}


def put_beside_a_rollback(store, superuser, tenant, name="prices"):
    with superuser.transaction(force_rollback=True):
        superuser.execute("SELECT needs_payload(%s, %s), holds_payload(%s, %s, '')", [tenant, name] * 2)
        if isinstance(store, PostgresPayloads):  # put's first statement, an INSERT, ran before the other producer came
            assert fetch_value("SELECT fencewatch.holds_payload(%s, %s, '{}')", [tenant, name], using="worker")
        else:
            store.put(tenant_id=tenant, payload_ref=name, body=b"{}")


def hours_pass(superuser, hours):
    superuser.execute("UPDATE payload_reservation SET ends_at = ends_at - make_interval(hours => %s)", [hours])


def test_it_stays_for_a_day_after_it_was_last_stored(store, tenants, superuser):
    for _ in range(2):
        put_beside_a_rollback(store, superuser, tenants[0])
        tasks.retain()
        assert stored(store, tenants) == {(tenants[0], "prices")}
        hours_pass(superuser, 24)
        tasks.forget()
        days_pass(superuser)
        assert stored(store, tenants) == {(tenants[0], "prices")}
    hours_pass(superuser, 2)
    days_pass(superuser)
    assert stored(store, tenants) == set()
    tasks.forget()
    assert found(superuser, "payload_reservation", "payload_ref") == set()


@pytest.mark.parametrize("store", ["database"], indirect=True)
def test_it_is_not_forgotten_as_an_orphan(store, tenants, superuser):
    superuser.execute("UPDATE payload SET stored_at = stored_at - interval '400 days'")
    put_beside_a_rollback(store, superuser, tenants[0])
    tasks.forget()
    assert stored(store, tenants) == {(tenants[0], "prices")}


def test_only_overlapping_producers_reserve_and_each_payload_once(store, tenants, superuser):
    store.put(tenant_id=tenants[0], payload_ref="form", body=b"{}")
    reserved = sorted(everything(tenants) - {(tenants[0], "form")})
    for tenant, name in reserved * 2:
        put_beside_a_rollback(store, superuser, tenant, name)
    assert sorted(superuser.execute("SELECT tenant_id, payload_ref FROM payload_reservation")) == reserved


def test_it_stays_if_its_item_commits_between_the_keepers_snapshot_and_its_lock(store, tenants, superuser):
    (definition,) = superuser.execute("SELECT pg_get_functiondef('payload_leftovers'::regproc)").fetchone()
    superuser.execute(
        "CREATE FUNCTION fencewatch.pause() RETURNS boolean LANGUAGE sql SECURITY DEFINER"
        " AS 'SELECT pg_advisory_xact_lock(1); SELECT true'"
    )
    superuser.execute(definition.replace("may_delete()", "may_delete() AND fencewatch.pause()"))
    superuser.execute("SELECT pg_advisory_lock(1)")
    try:
        with transaction.atomic(using="worker"):
            put_beside_a_rollback(store, superuser, tenants[0])
            enqueue(tenants[0], "new", payload_ref="prices")
            keeper = start_until_it_waits(payloads.delete_leftovers, superuser)
    finally:
        superuser.execute("SELECT pg_advisory_unlock(1)")
    assert keeper.result() == 3
    assert stored(store, tenants) == {(tenants[0], "prices")}


def test_plans_that_were_made_for_empty_lists_read_few_rows(tenants, superuser):
    calls = "SELECT count(*), reserve_payload('t', 'r') FROM payload_leftovers(10)"
    rows_read = "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relname ~ '^payload_(left|res)'"
    superuser.execute("VACUUM payload_leftover, payload_reservation")
    with superuser.transaction(force_rollback=True):
        superuser.execute("SET LOCAL plan_cache_mode = force_generic_plan")
        superuser.execute(calls)
        superuser.execute("DELETE FROM payload_reservation")
        for table, date in (("payload_leftover", "due_at"), ("payload_reservation", "ends_at")):
            superuser.execute(
                f"INSERT INTO {table} (tenant_id, payload_ref, {date})"
                " SELECT %s, n, now() FROM generate_series(1, 2000) n",
                [tenants[0]],
            )
        (before,) = superuser.execute(rows_read).fetchone()
        assert superuser.execute(calls).fetchone()[0] == 10
        assert superuser.execute(rows_read).fetchone()[0] - before < 100
