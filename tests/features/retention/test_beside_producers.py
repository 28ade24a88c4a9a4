"""Retention beside producers that need the same payloads: it deletes none of them, and nobody waits for it."""

import secrets
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from typing import Any

import pytest
from django.db import connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.features.retention import payloads as leftovers
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.identifiers import content_reference
from fencewatch.workitems.jobs.backfill import NewWork, backfill
from fencewatch.workitems.jobs.producer import Call, submit
from fencewatch.workitems.jobs.s3_payloads import S3Payloads, key_of
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.protocol import Answer
from tests.factories.items import HASH, add_job_type, enqueue
from tests.factories.messages import message, take_in
from tests.features.retention.erasing import digest, preview, start
from tests.features.retention.rounds import age, days_pass, found, hold, keep, pay, run_round
from tests.fixtures.cluster import Database
from tests.fixtures.threads import start_until_it_waits


@pytest.fixture(autouse=True)
def job_types(tenants: tuple[str, str]) -> None:
    add_job_type()


def put(tenant: str, reference: str) -> None:
    PostgresPayloads().put(tenant_id=tenant, payload_ref=reference, body=b"{}")


def payloads(superuser: Any) -> set[str]:
    return {reference for _, reference in found(superuser, "payload", "payload_ref")}


def test_a_producer_keeps_the_payloads_that_it_stores_again(tenants: tuple[str, str], superuser: Any) -> None:
    """The keeper takes those that are free, and waits for none."""
    age(superuser, [pay(tenants[0], f"old-{name}", payload_ref=f"prices/{name}") for name in "abc"], days=400)
    with transaction.atomic(using="worker"):
        put(tenants[0], "prices/b")
        run_round(superuser, times=2)
        assert payloads(superuser) == {"prices/b"}
        put(tenants[0], "prices/a")
        for name in "ab":
            enqueue(tenants[0], f"new-{name}", payload_ref=f"prices/{name}")
    days_pass(superuser)
    assert payloads(superuser) == {"prices/a", "prices/b"}
    assert found(superuser, "payload_leftover", "payload_ref") == set()


def test_a_payload_that_was_stored_again_for_nothing_goes_after_a_day(tenants: tuple[str, str], superuser: Any) -> None:
    age(superuser, [pay(tenants[0], "old", payload_ref="prices")], days=400)
    put(tenants[0], "prices")
    run_round(superuser, times=2)
    assert payloads(superuser) == {"prices"}, "the producer may be about to enqueue"
    days_pass(superuser)
    assert payloads(superuser) == set()


def test_an_erasure_leaves_a_payload_that_a_producer_stored_again(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    age(superuser, [pay(tenants[0], "old", payload_ref="prices")], days=2)
    put(tenants[0], "prices")
    assert start(olga, preview(olga, digest(superuser, tenants[0]), ["old"])) == "Done."
    tasks.erase()
    enqueue(tenants[0], "new", payload_ref="prices")
    days_pass(superuser)
    assert payloads(superuser) == {"prices"}


def test_a_payload_that_was_forgotten_until_now_is_kept_for_its_producer(
    tenants: tuple[str, str], superuser: Any
) -> None:
    put(tenants[0], "prices")
    superuser.execute("UPDATE payload SET stored_at = stored_at - interval '91 days'")
    put(tenants[0], "prices")
    tasks.forget()
    assert payloads(superuser) == {"prices"}


def test_a_job_that_is_just_being_submitted_keeps_its_payload(tenants: tuple[str, str], superuser: Any) -> None:
    age(superuser, [pay(tenants[0], "order-1-mail", payload_ref="order-1")], days=400)
    with transaction.atomic(using="worker"):
        submit([Call(operation_id="order-1", job_type="test.job", body=b"{}")], tenant=tenants[0], using="worker")
        run_round(superuser, times=2)
    days_pass(superuser)
    assert payloads(superuser) == {"order-1"}


@pytest.mark.parametrize("is_atomic", [True, False])
def test_an_object_stays_for_work_that_is_just_being_enqueued(
    payloads_in_bucket: S3Payloads, tenants: tuple[str, str], superuser: Any, is_atomic: bool
) -> None:
    payloads_in_bucket.put(tenant_id=tenants[0], payload_ref="prices", body=b"{}")
    age(superuser, [pay(tenants[0], "old", payload_ref="prices")], days=400)
    run_round(superuser, times=2, in_bucket=True)
    superuser.execute("UPDATE payload_leftover SET due_at = clock_timestamp()")
    with transaction.atomic(using="worker") if is_atomic else nullcontext():
        payloads_in_bucket.put(tenant_id=tenants[0], payload_ref="prices", body=b"{}")  # it is there already
        tasks.retain()
        enqueue(tenants[0], "new", payload_ref="prices")
    days_pass(superuser)
    assert found(superuser, "payload_leftover", "payload_ref") == set()
    assert payloads_in_bucket.exists(tenant_id=tenants[0], payload_ref="prices")


def test_an_object_stays_though_a_producer_takes_long_to_enqueue(
    payloads_in_bucket: S3Payloads, tenants: tuple[str, str], superuser: Any
) -> None:
    """Its last item is removed meanwhile, so the list of what to delete is younger than the producer's transaction."""
    payloads_in_bucket.put(tenant_id=tenants[0], payload_ref="prices", body=b"{}")
    age(superuser, [pay(tenants[0], "old", payload_ref="prices")], days=400)
    with transaction.atomic(using="worker"):
        payloads_in_bucket.put(tenant_id=tenants[0], payload_ref="prices", body=b"{}")
        run_round(superuser, times=2, in_bucket=True)
        superuser.execute("UPDATE payload_leftover SET due_at = due_at - interval '23 hours'")
        tasks.retain()
        enqueue(tenants[0], "new", payload_ref="prices")
    days_pass(superuser)
    assert payloads_in_bucket.exists(tenant_id=tenants[0], payload_ref="prices")


@pytest.mark.parametrize("is_in_bucket", [True, False])
def test_a_payload_that_is_stored_again_stays_for_a_day(
    request: pytest.FixtureRequest, tenants: tuple[str, str], superuser: Any, is_in_bucket: bool
) -> None:
    """A producer may store it and enqueue later. A repeated enqueue with this payload had put it on the list."""
    store = request.getfixturevalue("payloads_in_bucket") if is_in_bucket else PostgresPayloads()
    store.put(tenant_id=tenants[0], payload_ref="prices", body=b"{}")
    enqueue(tenants[0], "order-1", payload_ref="order-1")
    assert enqueue(tenants[0], "order-1", payload_ref="prices").outcome == Answer.REPLAY
    superuser.execute("UPDATE payload_leftover SET due_at = due_at - interval '23 hours'")
    store.put(tenant_id=tenants[0], payload_ref="prices", body=b"{}")
    superuser.execute("UPDATE payload_leftover SET due_at = due_at - interval '23 hours'")
    tasks.retain()
    assert store.exists(tenant_id=tenants[0], payload_ref="prices")


def test_an_object_that_the_bucket_does_not_delete_keeps_no_others_there(
    payloads_in_bucket: S3Payloads, tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may have an object lock."""
    monkeypatch.setattr(leftovers, "ROWS", 1)
    for name in "abc":
        payloads_in_bucket.put(tenant_id=tenants[0], payload_ref=name, body=b"{}")
    superuser.execute(
        "INSERT INTO payload_leftover (tenant_id, payload_ref, due_at)"
        " SELECT %s, n, clock_timestamp() - interval '1 day' FROM unnest('{a,b,c}'::text[]) n",
        [tenants[0]],
    )
    locked = key_of(payloads_in_bucket.prefix, tenant_id=tenants[0], payload_ref="a")
    delete = S3Payloads._refused

    def refuses_one(store: S3Payloads, keys: list[str]) -> dict[str, str]:
        return {locked: "AccessDenied"} if keys == [locked] else delete(store, keys)

    monkeypatch.setattr(S3Payloads, "_refused", refuses_one)
    for _ in range(3):
        tasks.retain()
    assert found(superuser, "payload_leftover", "payload_ref") == {(tenants[0], "a")}
    assert objects(payloads_in_bucket) == 1


def test_a_payload_that_is_just_going_is_stored_anew(tenants: tuple[str, str], superuser: Any) -> None:
    """Retention locks it in one statement, and deletes it in the next one."""
    put(tenants[0], "prices")
    with superuser.transaction():
        superuser.execute("SELECT FROM payload FOR UPDATE")
        producer = start_until_it_waits(lambda: put(tenants[0], "prices"), superuser)
        superuser.execute("DELETE FROM payload")
    producer.result()
    assert payloads(superuser) == {"prices"}


def test_nobody_waits_for_a_producer_that_stores_a_payload_again(
    payloads_in_bucket: S3Payloads, tenants: tuple[str, str], superuser: Any
) -> None:
    """Neither other producers, nor the keeper, which deletes all others."""

    def put_again() -> None:
        payloads_in_bucket.put(tenant_id=tenants[0], payload_ref="prices", body=b"{}")

    put_again()
    age(superuser, [pay(tenants[0], "old", payload_ref="prices")], days=400)
    enqueue(tenants[0], "order-1")
    listed = {(tenant, name) for tenant in tenants for name in ("prices", "form")}
    for row in listed:
        superuser.execute("INSERT INTO payload_leftover (tenant_id, payload_ref) VALUES (%s, %s)", row)
    superuser.execute("UPDATE payload_leftover SET due_at = clock_timestamp()")
    with transaction.atomic(using="worker"), ThreadPoolExecutor(1) as thread:
        put_again()
        for call in (
            put_again,
            lambda: enqueue(tenants[0], "order-1", payload_ref="prices"),
            tasks.retain,
            connections.close_all,
        ):
            thread.submit(call).result(timeout=60)
        assert found(superuser, "payload_leftover", "payload_ref") == {(tenants[0], "prices")}


def test_the_keeper_locks_only_payloads_that_are_due(tenants: tuple[str, str], superuser: Any) -> None:
    due = pay(tenants[0], "old", payload_ref="prices")
    age(superuser, [due], days=400)
    for tenant, name in ((tenants[0], "forms"), (tenants[1], "prices")):
        pay(tenant, name, payload_ref=name)
    with transaction.atomic(using="keeper"), connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT payloads FROM fencewatch.retire(1000, false)")
        assert cursor.fetchone() == (1,)
        with connections["worker"].cursor() as worker:
            worker.execute("SET lock_timeout = '5s'")
            try:
                put(tenants[0], "forms")
                put(tenants[1], "prices")
            finally:
                worker.execute("SET lock_timeout = 0")


def test_a_job_that_was_not_submitted_after_all_leaves_its_payload_on_the_list(
    tenants: tuple[str, str], superuser: Any
) -> None:
    put(tenants[0], "order-1")
    put(tenants[1], "order-1")
    superuser.execute("INSERT INTO payload_leftover (tenant_id, payload_ref) VALUES (%s, 'order-1')", [tenants[0]])
    with transaction.atomic(using="worker"):
        submit([Call(operation_id="order-1", job_type="test.job", body=b"{}")], tenant=tenants[0], using="worker")
        superuser.execute("UPDATE payload_leftover SET due_at = clock_timestamp()")
        tasks.retain()
        transaction.set_rollback(True, using="worker")
    days_pass(superuser)
    assert found(superuser, "payload", "payload_ref") == {(tenants[1], "order-1")}
    assert found(superuser, "payload_leftover", "payload_ref") == set()


def test_a_backfill_that_runs_again_lists_nothing(tenants: tuple[str, str], superuser: Any) -> None:
    """It stores payloads only for new operations."""
    for _ in range(2):
        backfill([NewWork(tenant_id=tenants[0], operation_id="order-1", body=b"{}", job_type="test.job")])
    assert found(superuser, "payload_leftover", "payload_ref") == set()


def test_an_object_that_the_keeper_is_just_deleting_is_stored_anew(
    payloads_in_bucket: S3Payloads, tenants: tuple[str, str], superuser: Any
) -> None:
    def put_again() -> bytes:
        return payloads_in_bucket.put(tenant_id=tenants[0], payload_ref="prices", body=b"{}")

    put_again()
    age(superuser, [pay(tenants[0], "old", payload_ref="prices")], days=400)
    run_round(superuser, times=2, in_bucket=True)
    superuser.execute("UPDATE payload_leftover SET due_at = clock_timestamp()")
    with transaction.atomic(using="keeper"), connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT * FROM fencewatch.payload_leftovers(10)")
        producer = start_until_it_waits(put_again, superuser)
        payloads_in_bucket.delete(cursor.fetchall())
        cursor.execute("SELECT fencewatch.leftovers_deleted(%s, %s)", [[tenants[0]], ["prices"]])
    producer.result()
    assert payloads_in_bucket.exists(tenant_id=tenants[0], payload_ref="prices")


@pytest.mark.parametrize("form", ["by message", "backfill/0123456789abcdef/order-1", "replacement/17"])
def test_a_payload_stays_for_work_that_a_handler_enqueued_with_it(
    tenants: tuple[str, str], superuser: Any, form: str
) -> None:
    own = content_reference(operation_id="order-1", payload_hash=HASH) if form == "by message" else form
    claim = pay(tenants[0], "order-1", payload_ref=own)
    enqueue(tenants[0], "order-1-mail", payload_ref=claim.payload_ref)
    age(superuser, [claim], days=400)
    run_round(superuser, times=2)
    assert payloads(superuser) == {own}


def test_an_operation_that_comes_again_takes_no_payload_from_an_item_that_stays(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    """It has a tombstone, but a legal hold, or a longer rule, came before its removal."""
    own = content_reference(operation_id="order-1", payload_hash=HASH)
    claim = pay(tenants[0], "order-1", payload_ref=own)
    age(superuser, [claim], days=400)
    keep("payload", None)
    run_round(superuser)
    hold(olga, superuser, tenants[0], claim)
    assert enqueue(tenants[0], "order-1", payload_ref=own).outcome == Answer.REPLAY
    days_pass(superuser)
    run_round(superuser)
    assert payloads(superuser) == {own}


def test_two_producers_that_repeat_removed_operations_do_not_block_each_other(
    tenants: tuple[str, str], superuser: Any
) -> None:
    age(superuser, [pay(tenants[0], name) for name in "abm"], days=400)
    run_round(superuser, times=2)

    def repeat(names: str) -> set[str]:
        items = [
            protocol.NewItem(
                tenant_id=tenants[0], operation_id=name, payload_hash=HASH, payload_ref=name, job_type="test.job"
            )
            for name in names
        ]
        return {str(answer.outcome) for answer in protocol.enqueue_many(items)}

    with transaction.atomic(using="worker"):
        enqueue(tenants[0], "m", payload_ref="m")
        first = start_until_it_waits(lambda: repeat("amb"), superuser)
        second = start_until_it_waits(lambda: repeat("ba"), superuser, count=2)
    assert first.result() == second.result() == {"replay"}


def test_a_refused_payload_goes_after_a_day(
    payloads_in_bucket: S3Payloads, tenants: tuple[str, str], superuser: Any
) -> None:
    """Nobody would find it in the bucket later, not even an erasure."""
    first, other = (message(tenants[0], "order-1", payload={"version": 1, "sum": n}) for n in (1, 2))
    assert [str(result.outcome) for given in (first, other) for result in take_in(given)] == ["enqueued", "conflict"]
    assert objects(payloads_in_bucket) == 2
    days_pass(superuser)
    assert objects(payloads_in_bucket) == 1


def test_a_message_for_a_tenant_that_takes_no_work_leaves_no_object(
    payloads_in_bucket: S3Payloads, tenants: tuple[str, str], superuser: Any
) -> None:
    superuser.execute("UPDATE tenant SET erased_since = clock_timestamp() WHERE tenant_id = %s", [tenants[0]])
    assert [result.reason for result in take_in(message(tenants[0], "order-1"))] == ["unknown_tenant"]
    assert objects(payloads_in_bucket) == 0


def test_another_project_submits_while_payloads_are_in_a_bucket(
    payloads_in_bucket: S3Payloads, tenants: tuple[str, str], superuser: Any, database: Database
) -> None:
    role = f"project_{secrets.token_hex(4)}"
    superuser.execute(
        f"CREATE ROLE {role} LOGIN PASSWORD 'x'; GRANT fencewatch_producer TO {role} WITH INHERIT TRUE, SET FALSE;"
        f"GRANT CONNECT ON DATABASE {database.name} TO {role}"
    )
    connections.settings["project"] = {**connections.settings["worker"], "USER": role, "PASSWORD": "x"}
    try:
        call = Call(operation_id="order-1", job_type="test.job", body=b"{}")
        assert [answer.outcome for answer in submit([call], tenant=tenants[0], using="project")] == [Answer.ENQUEUED]
    finally:
        connections["project"].close()
        del connections.settings["project"]
        superuser.execute(f"DROP OWNED BY {role}; DROP ROLE {role}")


def objects(bucket: S3Payloads) -> int:
    return int(bucket.client.list_objects_v2(Bucket=bucket.bucket)["KeyCount"])
