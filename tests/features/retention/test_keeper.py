"""How the keeper erases: several erasures at once, beside workers, and never more than somebody decided."""

from datetime import UTC, datetime, timedelta
from typing import Any

import psycopg
import pytest
from django.db import connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.jobs.s3_payloads import S3Payloads
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.states import State
from tests.factories import batches
from tests.factories.actions import WHY, act, act_on, audit_entries, check_payload_now, reconcile_with, seen
from tests.factories.items import (
    JOB_TYPE,
    add_job_type,
    claim_one,
    enqueue,
    let_leases_run_out,
    make_item,
    parked,
    quarantine,
    row,
)
from tests.factories.people import add_person
from tests.factories.second_person import decide, request_verb
from tests.factories.tombstones import age_items, hour_goes_by, retire
from tests.features.retention.erasing import agree, digest, keeper_works, paid_with_traces, preview, read, start
from tests.features.retention.rounds import hold
from tests.fixtures.threads import start_until_it_waits


def erase_tenant(olga: Any, otto: Any, superuser: Any, tenant: str) -> Any:
    erasure = preview(olga, digest(superuser, tenant), None)
    assert [start(olga, erasure), agree(otto, erasure)] == ["Done.", "Done."]
    return erasure


def names(superuser: Any, table: str = "work_item", column: str = "operation_id") -> set[str]:
    return {name for (name,) in superuser.execute(f"SELECT {column} FROM {table}")}


def test_the_task_is_idle_until_an_erasure_is_due(
    olga: Any, otto: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    idle = "SELECT fencewatch.idle_tasks('{erase}', '{5}', '{}')"
    assert fetch_value(idle, using="keeper") == ["erase"]
    erase_tenant(olga, otto, superuser, tenants[0])
    assert fetch_value(idle, using="keeper") == []


def test_two_tenants_are_erased_at_once_and_each_waits_for_its_own_workers(
    olga: Any,
    otto: Any,
    payloads_in_bucket: S3Payloads,
    tenants: tuple[str, str],
    superuser: Any,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(tasks, "ERASE_ROWS", 1)
    bucket = payloads_in_bucket
    ada = add_person("ada", *tenants)
    for tenant in tenants:
        paid_with_traces(ada, tenant, "paid")
        bucket.put(tenant_id=tenant, payload_ref="a", body=b"{}")
    enqueue(tenants[1], "runs", payload_ref="a")
    running = claim_one()
    for tenant in tenants:
        enqueue(tenant, "waits", payload_ref="a")
    superuser.execute(
        "INSERT INTO worker_scope (role, tenant_id) SELECT 'somebody', tenant_id FROM tenant;"
        "INSERT INTO producer_token (tenant_id, tenant_digest, job_type, token_hash, signing_key, expires_at)"
        " SELECT tenant_id, tenant_digest, 'test.job', tenant_digest, tenant_digest, 'infinity' FROM tenant"
    )
    for tenant in (*tenants, tenants[0]):
        superuser.execute(
            "SELECT fencewatch.enter('test', 'applied', of_tenant => %s, why => %s)", [digest(superuser, tenant), WHY]
        )
    first, second = (erase_tenant(olga, otto, superuser, tenant) for tenant in tenants)
    superuser.execute("UPDATE tenant SET erased_since = erased_since - interval '1 hour'")
    keeper_works(superuser)
    assert (read(olga, first).stage, read(olga, second).stage) == ("ended", "running")
    erased = read(olga, first).erased
    assert (erased["operations"], erased["texts"], erased["bucket"]) == (2, 3, 1)
    assert "bucket" not in read(olga, second).erased
    assert names(superuser) == {"runs"}
    for table in ("tenant_key", "worker_scope", "producer_token", "membership"):
        assert names(superuser, table, "tenant_id") == {tenants[1]}, table
    assert bucket.exists(tenant_id=tenants[1], payload_ref="a"), "its worker may need it"
    protocol.complete(running, outcome_code="done")
    keeper_works(superuser)
    assert (read(olga, second).stage, read(olga, second).erased["bucket"]) == ("ended", 1)
    assert not bucket.exists(tenant_id=tenants[1], payload_ref="a")
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.bucket_is_empty(%s, 5)", [first])
    assert read(olga, first).erased["bucket"] == 1, "it has ended"
    assert WHY not in names(superuser, "audit_text", "reason")


def test_each_of_two_erased_tenants_loses_its_own_part_of_the_bucket(
    olga: Any, otto: Any, payloads_in_bucket: S3Payloads, tenants: tuple[str, str], superuser: Any
) -> None:
    for tenant, references in zip(tenants, ("a", "abc"), strict=True):
        for reference in references:
            payloads_in_bucket.put(tenant_id=tenant, payload_ref=reference, body=b"{}")
    made = [erase_tenant(olga, otto, superuser, tenant) for tenant in tenants]
    keeper_works(superuser)
    assert [read(olga, erasure).erased["bucket"] for erasure in made] == [1, 3]


def test_the_keepers_role_can_only_empty_the_reasons_that_it_erases(
    ada: Any, olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    items = [make_item(State.UNKNOWN, tenants[0], name) for name in ("grace-1", "linus-1")]
    for item in items:
        batches.preview(ada, "verdict", [item.op_digest])
        hold(olga, superuser, tenants[0], item)
    superuser.execute("UPDATE batch SET why = 'of its item', proof = 'of its item'")
    superuser.execute(
        "UPDATE legal_hold SET lifted_at = placed_at, lifted_by = 1 WHERE op_digest = %s", [items[0].op_digest]
    )
    preview(olga, digest(superuser, tenants[0]), ["grace-1", "linus-1"])
    superuser.execute("UPDATE erasure_item SET result = 'cleared' WHERE op_digest = %s", [items[0].op_digest])
    superuser.execute("SET ROLE fencewatch_keeping")
    with pytest.raises(psycopg.Error, match="row-level security"):
        superuser.execute("UPDATE legal_hold SET why = 'another one'")
    assert [superuser.execute(f"UPDATE {table} SET why = ''").rowcount for table in ("batch", "legal_hold")] == [1, 1]


def test_two_requests_are_erased_at_once_and_each_waits_for_its_own_operations(
    olga: Any, tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks, "ERASE_ROWS", 1)
    enqueue(tenants[0], "runs")
    running = claim_one()
    for name in ("ended-1", "ended-2"):
        make_item(State.SUCCEEDED, tenants[0], name)
    gone = digest(superuser, tenants[0])
    first, second = preview(olga, gone, ["ended-1"]), preview(olga, gone, ["ended-1", "ended-2", "runs"])
    assert [start(olga, first), start(olga, second)] == ["Done.", "Done."]
    for _ in range(3):
        keeper_works(superuser)
    found = [read(olga, erasure) for erasure in (first, second)]
    assert [(one.stage, one.erased["operations"], one.ended_at is None) for one in found] == [
        ("ended", 1, False),
        ("running", 2, True),
    ]
    assert [one.still_there for one in found] == [{}, {"open": 1}]
    assert len(audit_entries(superuser, "end_erasure")) == 1
    protocol.complete(running, outcome_code="done")
    keeper_works(superuser)
    assert (read(olga, second).stage, read(olga, second).erased["operations"]) == ("ended", 3)
    assert len(audit_entries(superuser, "end_erasure")) == 2
    assert names(superuser, "erasure_item", "result") == names(superuser) == set()


def test_a_tenant_goes_only_when_nobody_can_add_to_it_any_more(
    olga: Any, otto: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    with transaction.atomic(using="worker"):
        enqueue(tenants[1], "of-an-older-transaction")
        erasure = erase_tenant(olga, otto, superuser, tenants[0])
        keeper_works(superuser)
        assert read(olga, erasure).stage == "running"
    superuser.execute(
        "UPDATE tenant SET erased_since = clock_timestamp() - interval '59 minutes' WHERE erased_since < now()"
    )
    keeper_works(superuser, hours=0)
    assert read(olga, erasure).stage == "running"
    keeper_works(superuser)
    assert read(olga, erasure).stage == "ended"
    before = len(audit_entries(superuser, "end_erasure"))
    tasks.erase()
    assert len(audit_entries(superuser, "end_erasure")) == before == 1, "nothing is due"


def test_nobody_runs_the_work_of_an_erased_tenant_again_from_an_older_snapshot(
    olga: Any, otto: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    """A producer reads for twenty minutes under REPEATABLE READ, and enqueues at the end."""
    make_item(State.SUCCEEDED, tenants[0])
    with transaction.atomic(using="worker"), connections["worker"].cursor() as cursor:
        cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        cursor.execute("SELECT")
        erasure = erase_tenant(olga, otto, superuser, tenants[0])
        superuser.execute("UPDATE tenant SET erased_since = erased_since - interval '20 minutes'")
        tasks.erase()
        assert enqueue(tenants[0]).outcome == Answer.REPLAY
        assert enqueue(tenants[0], "new").outcome == Answer.ENQUEUED, "it does not see that the tenant is closed"
    keeper_works(superuser)
    assert read(olga, erasure).stage == "ended"
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (0,)


def test_what_waits_does_not_begin_while_its_tenant_is_erased(
    olga: Any, otto: Any, tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks, "ERASE_ROWS", 1)
    make_item(State.SUCCEEDED, tenants[0], "done")
    enqueue(tenants[0], "retried")
    protocol.release(claim_one())
    enqueue(tenants[0], "waits")
    enqueue(tenants[0], "next-month", available_at=datetime.now(UTC) + timedelta(days=30))
    enqueue(tenants[1], "of-another-tenant")
    erasure = erase_tenant(olga, otto, superuser, tenants[0])
    tasks.erase()
    assert superuser.execute("SELECT due_at > clock_timestamp() FROM erasure").fetchone() == (True,), "it has a pause"
    assert claim_one().operation_id == "of-another-tenant"
    assert protocol.claim(job_type=JOB_TYPE, worker="host/1/aaaa", limit=5) == []
    keeper_works(superuser)
    assert read(olga, erasure).erased["operations"] == 4


def test_nobody_lets_work_begin_while_its_tenant_is_erased(
    olga: Any, otto: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    ada, pia = add_person("ada", tenants[0]), add_person("pia", tenants[0], role="approver")
    unknown = parked(tenants[0])
    reconcile_with(ada, unknown, "did_not_happen")
    unreadable = quarantine(tenants[0], "unreadable")
    check_payload_now(pia, unreadable.op_digest, tenants[0], "unreadable")
    erase_tenant(olga, otto, superuser, tenants[0])
    for person, verb, claim in ((ada, "redrive", unknown), (pia, "approve", unreadable)):
        answer = act_on(person, verb, claim)
        assert (answer.outcome, answer.because) == ("refused", "tenant_closed"), verb


def test_an_item_stays_while_its_worker_lives_however_late_it_answers(
    olga: Any, otto: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    PostgresPayloads().put(tenant_id=tenants[0], payload_ref="late", body=b"{}")
    enqueue(tenants[0], "late", payload_ref="late")
    late = claim_one()
    enqueue(tenants[0], "dead")
    claim_one()
    let_leases_run_out(superuser)
    erase_tenant(olga, otto, superuser, tenants[0])
    superuser.execute("UPDATE tenant SET erased_since = erased_since - interval '1 hour'")
    with transaction.atomic(using="worker"):
        protocol.heartbeat(late, progress=1)
        erasing = start_until_it_waits(tasks.erase, superuser)
    erasing.result()
    keeper_works(superuser)
    assert names(superuser) == names(superuser, "payload", "payload_ref") == {"late"}
    protocol.complete(late, outcome_code="done")  # it still has the item


def test_an_operation_waits_until_other_systems_know_its_outcome(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(publish_outcomes=True)
    for name in ("told", "untold"):
        make_item(State.SUCCEEDED, tenants[0], name)
    superuser.execute("DELETE FROM outbox WHERE operation_id = 'told'")
    erasure = preview(olga, digest(superuser, tenants[0]), ["told", "untold"])
    assert start(olga, erasure) == "Done."
    keeper_works(superuser)
    assert names(superuser) == {"untold"}
    superuser.execute("DELETE FROM outbox")
    keeper_works(superuser)
    assert names(superuser) == set()


def replace_grace(tenant: str) -> tuple[Any, Any]:
    """Two persons replace `grace-1`. `other-1` is in quarantine too."""
    add_job_type(second_person=["replace"])
    pia, paul = (add_person(name, tenant, role="approver") for name in ("pia", "paul"))
    for name in ("grace-1", "other-1"):
        quarantine(tenant, name)
    assert decide(paul, request_verb(pia, "replace", tenant, "grace-1")).outcome == "applied"
    return pia, paul


def test_the_payload_of_a_replacement_stays_until_it_has_run(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    pia, _ = replace_grace(tenants[0])
    request_verb(pia, "replace", tenants[0], "other-1", inputs={"operation": "other-2"})
    erasure = preview(olga, digest(superuser, tenants[0]), ["grace-1"])
    assert start(olga, erasure) == "Done."
    keeper_works(superuser)
    assert len(names(superuser, "payload", "payload_ref")) == 2
    protocol.complete(claim_one(), outcome_code="done")
    keeper_works(superuser)
    assert read(olga, erasure).stage == "ended"
    assert len(names(superuser, "payload", "payload_ref")) == 1, "somebody may still agree to the other one"


def test_retention_leaves_the_payload_of_a_replacement_that_waits(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    pia, paul = replace_grace(tenants[0])
    request = request_verb(pia, "replace", tenants[0], "other-1", inputs={"operation": "other-2"})
    assert decide(paul, request, "decline").outcome == "applied"
    item = seen(tenants[0], "other-1")
    assert act(pia, "reject", row(tenants[0], "other-1")["op_digest"], item).outcome == "applied"
    age_items(superuser, days=400)
    assert retire() == (2, 0)
    hour_goes_by(superuser)
    assert retire() == (0, 2)
    assert len(names(superuser, "payload", "payload_ref")) == 1
    (waiting,) = names(superuser)
    assert row(tenants[0], waiting)["payload_ref"] in names(superuser, "payload", "payload_ref")
