"""Payloads stay while any work may need them, and go when none does: in PostgreSQL and in a bucket."""

import random
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.errors import BadIdentifier
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.identifiers import own_reference
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off
from tests.factories.messages import message, take_in
from tests.factories.tombstones import age_items, store_long_ago
from tests.features.retention.rounds import age, found, keep, leftovers, pay, run_round


@pytest.fixture(autouse=True)
def job_types(tenants: tuple[str, str]) -> None:
    add_job_type()


def payloads(superuser: Any) -> set[tuple[str, str]]:
    return found(superuser, "payload", "payload_ref")


# The first ones begin like references that Fencewatch makes, and the last one is as long.
NAMES = ("intake/2026/12", "backfill/2026", "replacement/17", "prices/of-december".ljust(41, "-"))


def test_a_payload_stays_while_any_work_names_it_however_its_producer_calls_it(
    tenants: tuple[str, str], superuser: Any
) -> None:
    old = [pay(tenants[0], f"old {name}", payload_ref=name) for name in NAMES]
    age(superuser, old, days=400)
    for name in NAMES:
        enqueue(tenants[0], f"new {name}", payload_ref=name)
    PostgresPayloads().put(tenant_id=tenants[0], payload_ref="backfill/2027", body=b"{}")
    PostgresPayloads().put(tenant_id=tenants[0], payload_ref="of-nobody".ljust(41, "-"), body=b"{}")
    superuser.execute("UPDATE payload SET stored_at = stored_at - interval '400 days'")
    run_round(superuser, times=2)
    tasks.forget()
    assert found(superuser, "work_item", "operation_id") == {(tenants[0], f"new {name}") for name in NAMES}
    assert payloads(superuser) == {(tenants[0], name) for name in NAMES}


def test_objects_that_new_work_needs_are_never_deleted_from_the_bucket(
    tenants: tuple[str, str], superuser: Any
) -> None:
    names = [f"prices-{number}" for number in range(3)]
    old = [pay(tenants[0], f"old {name}", payload_ref=name) for name in names]
    age(superuser, old, days=400)
    run_round(superuser, times=2, in_bucket=True)
    superuser.execute("UPDATE payload_leftover SET due_at = due_at - interval '25 hours'")
    for name in names[:2]:
        enqueue(tenants[0], f"new {name}", payload_ref=name)
    assert leftovers(maximum=1) | leftovers(maximum=1) | leftovers(maximum=1) == {(tenants[0], names[2])}


def test_work_that_has_not_ended_keeps_its_payload_however_old_it_is(tenants: tuple[str, str], superuser: Any) -> None:
    assert len(take_in(message(tenants[0], "by message"))) == 1
    PostgresPayloads().put(tenant_id=tenants[0], payload_ref="by-code", body=b"{}")
    enqueue(tenants[0], "by code", payload_ref="by-code")
    stored = payloads(superuser)
    age_items(superuser, days=4000)
    superuser.execute("UPDATE payload SET stored_at = stored_at - interval '4000 days'")
    run_round(superuser, times=2)
    tasks.forget()
    assert (len(stored), payloads(superuser)) == (2, stored)
    assert superuser.execute("SELECT count(*) FROM retention_count").fetchone() == (0,)


def test_a_payload_goes_though_other_work_has_the_same_names(tenants: tuple[str, str], superuser: Any) -> None:
    """Work of another tenant has the same payloads, and work of this one is only called like a payload."""
    old = [pay(tenants[0], name, payload_ref=name.removeprefix("mail-")) for name in ("prices", "mail-order-1")]
    old.append(pay(tenants[0], "mail-order-2", payload_ref="order-2"))
    age(superuser, old, days=400)
    for name in ("prices", "order-1"):
        PostgresPayloads().put(tenant_id=tenants[1], payload_ref=name, body=b"{}")
        enqueue(tenants[1], name, payload_ref=name)
    enqueue(tenants[1], "mail-order-2", payload_ref="order-2")
    enqueue(tenants[0], "order-2", payload_ref="customers/7")
    run_round(superuser, times=2)
    assert payloads(superuser) == {(tenants[1], "prices"), (tenants[1], "order-1")}
    assert found(superuser, "payload_leftover", "payload_ref") == set()


def test_only_objects_that_no_work_has_are_deleted_from_the_bucket_and_each_tenants_apart(
    tenants: tuple[str, str], superuser: Any
) -> None:
    old = [pay(tenant, "a") for tenant in tenants]
    old += [pay(tenants[0], name, payload_ref=ref) for name, ref in (("b", "shared"), ("c", "replacement/1"))]
    age(superuser, old, days=400)
    enqueue(tenants[0], "new", payload_ref="shared")
    superuser.execute("INSERT INTO payload_leftover (tenant_id, payload_ref) VALUES (%s, 'a')", [tenants[1]])
    run_round(superuser, times=2, in_bucket=True)
    listed = {(tenant, "a") for tenant in tenants}
    assert found(superuser, "payload_leftover", "payload_ref") == listed, "replacements are in no bucket"
    superuser.execute("UPDATE payload_leftover SET due_at = due_at - interval '25 hours'")
    enqueue(tenants[1], "new", payload_ref="a")
    assert leftovers() == {(tenants[0], "a")}
    assert found(superuser, "payload_leftover", "payload_ref") == {(tenants[0], "a")}


def test_an_object_stays_on_the_list_until_it_is_deleted_itself(tenants: tuple[str, str], superuser: Any) -> None:
    age(superuser, [pay(tenant, "a") for tenant in tenants], days=400)
    run_round(superuser, times=2, in_bucket=True)
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.leftovers_deleted(%s, %s)", [[tenants[0]], ["a"]])
    assert found(superuser, "payload_leftover", "payload_ref") == {(tenants[1], "a")}


def test_payloads_go_though_the_digests_of_their_work_change_during_the_round(
    tenants: tuple[str, str], superuser: Any
) -> None:
    """New digests move the rows of the work table, here to its first pages, where the round has been already."""
    keep("payload", 90)
    keep("work", None, state="succeeded")
    with guard_off(superuser):
        superuser.execute(
            "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state, updated_at, op_digest,"
            " tenant_digest, digest_key_version, job_type) SELECT tenant_id, n, '1', repeat(n::text, 450), 'succeeded',"
            " clock_timestamp() - interval '100 days', sha256(n::text::bytea), tenant_digest, 1, 'test.job'"
            " FROM tenant, generate_series(10, 69) n WHERE tenant_id = %s",
            [tenants[0]],
        )
        superuser.execute("DELETE FROM work_item WHERE operation_id < '50'")
    superuser.execute(
        "INSERT INTO payload (tenant_id, payload_ref, body) SELECT tenant_id, payload_ref, '' FROM work_item"
    )
    store_long_ago(superuser)
    superuser.execute("VACUUM work_item")
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT is_over FROM fencewatch.retire(4, false)")
        assert cursor.fetchone() == (False,)
    assert superuser.execute("SELECT counted_at FROM retention_round").fetchone() == (None,), "it is not over"
    rotate_tenant_key(tenant_id=tenants[0])
    assert sum(step.changed for step in redigest(tenant_id=tenants[0])) == 20
    for _ in range(2):
        tasks.retain()  # to the end of the round
        superuser.execute("UPDATE retention_round SET began_at = began_at - interval '61 minutes'")
    assert payloads(superuser) == set()
    assert superuser.execute("SELECT counted_at IS NULL FROM retention_round").fetchone() == (False,)


def test_no_reference_is_too_long_for_the_list_of_payloads_to_delete(superuser: Any) -> None:
    """Otherwise one item would stop retention for everybody."""
    tenant = "é" * 28 + "t" * 72
    operation = "".join(chr(letter) for letter in random.Random(1).sample(range(0x4E00, 0x9FFF), 833))
    add_tenant(tenant_id=tenant)
    with pytest.raises(BadIdentifier, match="payload_ref takes 2,603 bytes in UTF-8; the limit is 2,550"):
        enqueue(tenant, operation, payload_ref="\N{GRINNING FACE}" * 26 + operation)
    enqueue(tenant, operation, payload_ref=own_reference("a" * 25, operation_id=operation))
    claim = claim_one()
    protocol.complete(claim, outcome_code="done")
    age(superuser, [claim], days=400)
    run_round(superuser, times=2, in_bucket=True)
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (0,)
