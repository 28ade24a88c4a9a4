"""The keeper forgets in small steps: each one removes some rows, and none removes what is still young."""

from typing import Any

import pytest
from django.db import connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.features.retention import erasures, tasks
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.states import State
from tests.factories import batches
from tests.factories.audit_log import as_superuser_without_guards, write_entries
from tests.factories.items import add_job_type, make_item
from tests.factories.people import add_person
from tests.factories.tombstones import hour_goes_by, store_long_ago
from tests.features.retention.erasing import agree, digest, keeper_works, preview, start
from tests.features.retention.rounds import found, hold, lift_holds, pay

ITEMS_LEFT = "SELECT b.batch_id, (SELECT count(*) FROM batch_item i WHERE i.batch_id = b.batch_id) FROM batch b"


@pytest.fixture
def young_and_old(ada: Any, tenants: tuple[str, str], superuser: Any) -> tuple[Any, Any]:
    """Two batches of three items that nobody started; the second one a day ago."""
    add_job_type(settle_seconds=0)
    digests = [make_item(State.UNKNOWN, tenants[0], name).op_digest for name in "abc"]
    young, old = (batches.preview(ada, "redrive", digests) for _ in range(2))
    superuser.execute("UPDATE batch SET made_at = made_at - interval '25 hours' WHERE batch_id = %s", [old])
    return young, old


def test_a_large_batch_goes_in_parts_and_a_younger_one_stays_whole(
    young_and_old: tuple[Any, Any], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks, "FORGET_ROWS", 2)
    monkeypatch.setattr(tasks, "FORGET_ROUNDS", 1)
    young, old = young_and_old
    tasks.forget()
    assert dict(superuser.execute(ITEMS_LEFT)) == {young: 3, old: 1}
    tasks.forget()
    assert dict(superuser.execute(ITEMS_LEFT)) == {young: 3}


def test_the_keepers_role_cannot_remove_a_younger_batch(young_and_old: tuple[Any, Any], superuser: Any) -> None:
    young, _ = young_and_old
    superuser.execute("SET ROLE fencewatch_keeping")
    assert superuser.execute("DELETE FROM batch_item").rowcount == 3
    assert superuser.execute("DELETE FROM batch").rowcount == 1
    superuser.execute("RESET ROLE")
    assert dict(superuser.execute(ITEMS_LEFT)) == {young: 3}


def test_an_erasure_that_nobody_started_is_forgotten_after_a_day_and_the_record_of_others_stays(
    tenants: tuple[str, str], superuser: Any
) -> None:
    olga = add_person("olga", *tenants, role="auditor")
    tenant = digest(superuser, tenants[0])
    _, ended, asked, cancelled, young = (preview(olga, tenant, None if n == 2 else ["a"]) for n in range(5))
    assert [start(olga, ended), start(olga, asked)] == ["Done."] * 2
    with operator_context(olga.pk, writes=True):
        assert erasures.cancel(cancelled).sentence == "Done."
    keeper_works(superuser)
    superuser.execute("UPDATE erasure SET made_at = made_at - interval '25 hours' WHERE erasure_id <> %s", [young])
    tasks.forget()
    why = "request 17"
    left = dict(superuser.execute("SELECT erasure_id, why FROM erasure"))
    assert left == {ended: why, asked: why, cancelled: "", young: ""}


def test_each_step_of_an_erasure_removes_some_rows_of_each_table(
    olga: Any, otto: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    """Large steps would hold locks that workers wait for."""
    for tenant, name in ((tenants[0], "of-another"), *((tenants[1], name) for name in "abc")):
        pay(tenant, name)
    erasure = preview(olga, digest(superuser, tenants[1]), None)
    assert [start(olga, erasure), agree(otto, erasure)] == ["Done."] * 2
    superuser.execute("UPDATE tenant SET erased_since = erased_since - interval '1 hour'")
    left = []
    with connections["keeper"].cursor() as cursor:
        for _ in range(6):
            cursor.execute("SELECT fencewatch.erase(1, false)")
            left.append(
                [len(found(superuser, *of)) for of in (("work_item", "operation_id"), ("payload", "payload_ref"))]
            )
    assert left == [[3, 4], [2, 4], [1, 4], [1, 3], [1, 2], [1, 1]]


def test_an_erasure_of_many_operations_does_not_pause_between_its_steps(
    olga: Any, tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks, "ERASE_ROWS", 1)
    for name in "abc":
        pay(tenants[0], name)
    store_long_ago(superuser)
    assert start(olga, preview(olga, digest(superuser, tenants[0]), list("abc"))) == "Done."
    tasks.erase()
    assert found(superuser, "payload", "payload_ref") == set()
    hour_goes_by(superuser)
    superuser.execute(
        "UPDATE erasure SET due_at = clock_timestamp(); UPDATE erasure_item SET looked_at = looked_at - interval '1 hour'"
    )
    tasks.erase()
    assert found(superuser, "work_item", "operation_id") == set()


def test_an_erasure_goes_on_beside_one_that_nobody_started(
    olga: Any, tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks, "ERASE_ROWS", 1)
    for name in "ab":
        pay(tenants[0], name)
    _, erasure = (preview(olga, digest(superuser, tenants[0]), [name]) for name in "ab")
    assert start(olga, erasure) == "Done."
    keeper_works(superuser)
    assert found(superuser, "work_item", "operation_id") == {(tenants[0], "a")}


def test_the_reason_of_a_legal_hold_goes_after_its_time_unless_its_tenant_is_on_hold_again(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    for tenant in (*tenants, tenants[0]):
        hold(olga, superuser, tenant)
        lift_holds(olga)
    hold(olga, superuser, tenants[1])
    superuser.execute(
        "UPDATE legal_hold SET lifted_at = lifted_at - interval '1100 days' WHERE hold_id <> (SELECT hold_id FROM"
        " legal_hold WHERE lifted_at IS NOT NULL ORDER BY hold_id DESC LIMIT 1)"
    )
    tasks.forget()
    reasons = superuser.execute("SELECT why = '' FROM legal_hold ORDER BY hold_id").fetchall()
    assert reasons == [(True,), (False,), (False,), (False,)]


def test_a_reason_stays_for_its_whole_time_though_a_later_entry_is_older(database: Any, superuser: Any) -> None:
    """Entries of transactions that ran at the same time may have their numbers in another order than their times."""
    write_entries(3)
    as_superuser_without_guards(
        superuser,
        "UPDATE audit_entry SET at = clock_timestamp() - interval '1095 days' + CASE entry_id - (SELECT max(entry_id)"
        " FROM audit_entry) WHEN -2 THEN interval '-1 hour' WHEN -1 THEN interval '2 hours' ELSE interval '1 hour' END",
    )
    tasks.forget()
    left = superuser.execute("SELECT reason FROM audit_text WHERE reason ~ '^x' ORDER BY 1").fetchall()
    assert left == [("x2",), ("x3",)]


def test_payloads_of_nobody_are_looked_for_in_one_part_of_the_table_after_the_other(
    tenants: tuple[str, str], superuser: Any, caplog: pytest.LogCaptureFixture
) -> None:
    def left() -> set[str]:
        return {name for (name,) in superuser.execute("SELECT left(payload_ref, 6) FROM payload")}

    superuser.execute(
        "INSERT INTO payload (tenant_id, payload_ref, body, stored_at)"
        " SELECT %s, CASE n WHEN 1 THEN 'first' WHEN 2500 THEN 'second' ELSE 'young ' || n END,"
        " decode(repeat(md5(n::text), 55), 'hex') || decode(repeat(md5(n::text), 55), 'hex'),"
        " clock_timestamp() - CASE WHEN n IN (1, 2500) THEN interval '91 days' ELSE '0' END"
        " FROM generate_series(1, 2500) n",
        [tenants[0]],
    )
    with superuser.transaction():  # retention is at work
        superuser.execute("SELECT FROM retention_round FOR UPDATE")
        tasks.forget()
        assert left() == {"first", "second", "young "}
    assert caplog.messages == []
    tasks.forget()
    assert left() == {"second", "young "}
    tasks.forget()
    assert left() == {"young "}, "it reached the end"
    PostgresPayloads().put(tenant_id=tenants[0], payload_ref="first", body=b"{}")
    superuser.execute("UPDATE payload SET stored_at = stored_at - interval '91 days' WHERE payload_ref = 'first'")
    for _ in range(2):
        tasks.forget()
    assert left() == {"young "}
