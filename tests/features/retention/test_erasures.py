"""Erasure: what people asked to erase leaves nothing behind that names it, and everybody else loses nothing."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest
from django.conf import settings
from django.test import override_settings

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.errors import UnknownTenant
from fencewatch.workitems.features.audit import seals
from fencewatch.workitems.features.retention import erasures, tasks
from fencewatch.workitems.jobs.s3_payloads import S3Payloads
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.models import LegalHold
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.states import State, Target
from fencewatch.workitems.worker.attempt import ClaimOutcome
from fencewatch.workitems.worker.runner import work_until_idle
from tests.factories.items import claim_one, enqueue, make_item
from tests.factories.jobs import define_and_sync
from tests.factories.jobs import enqueue as enqueue_with_payload
from tests.factories.people import add_person
from tests.factories.tombstones import age_items, hour_goes_by, retire
from tests.features.retention.erasing import BODY, agree, digest, keeper_works, paid_with_traces, preview, read, start
from tests.fixtures.aws import ACCESS
from tests.fixtures.threads import in_thread


def everything(superuser: Any) -> list[dict[str, Any]]:
    """Every row of every table, with the raw identifiers."""
    tables = superuser.execute(
        "SELECT oid::regclass::text FROM pg_class WHERE relkind = 'r' AND relnamespace = 'fencewatch'::regnamespace"
    )
    return [row for (table,) in tables.fetchall() for (row,) in superuser.execute(f"SELECT to_jsonb(t) FROM {table} t")]


def dump(superuser: Any) -> str:
    """The same as text. Bytes are there as text too."""
    text = "\n".join(json.dumps(row, ensure_ascii=False) for row in everything(superuser))
    return re.sub(r"\\\\x((?:[0-9a-f]{2})+)", lambda found: bytes.fromhex(found[1]).decode("latin-1"), text)


def test_the_operations_of_one_person_are_erased_and_never_run_again(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    ada = add_person("ada", *tenants)
    claims = [paid_with_traces(ada, tenant, name) for tenant in tenants for name in ("grace-1", "other-1")]
    erasure = preview(olga, digest(superuser, tenants[0]), ["grace-1", "never-seen"])
    found = read(olga, erasure)
    assert (found.ids, found.found) == (2, {"operations": 1})
    assert start(olga, erasure) == "Done."
    keeper_works(superuser)
    assert read(olga, erasure).stage == "ended"
    left = [row for row in everything(superuser) if "grace-1" in str(row)]
    assert left
    assert {item.get("tenant_id", tenants[1]) for item in left} == {tenants[1]}, "the other tenant has the same id"
    assert superuser.execute("SELECT count(*) FROM payload").fetchone() == (3,)
    for table in ("work_event", "handler_error", "provider_reference", "reconcile_run"):
        found_items = {item for (item,) in superuser.execute(f"SELECT item_id FROM {table}")}
        assert len(found_items) == 3, table
    texts = superuser.execute("SELECT e.op_digest FROM audit_text JOIN audit_entry e USING (entry_id)")
    assert {item for (item,) in texts} - {None} == {claim.op_digest for claim in claims[1:]}
    assert enqueue(tenants[0], "grace-1", payload_hash=b"\1" * 32).outcome == Answer.REPLAY
    assert protocol.claim(job_type="test.job", worker="w") == []
    seals.seal()
    assert seals.verify().is_whole


def test_an_operation_that_has_not_ended_is_erased_after_its_end(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    enqueue(tenants[0], "late-1")
    claim = claim_one()
    erasure = preview(olga, digest(superuser, tenants[0]), ["late-1"])
    assert start(olga, erasure) == "Done."
    keeper_works(superuser)
    assert read(olga, erasure).stage == "running"
    protocol.complete(claim, outcome_code="done")
    keeper_works(superuser)
    assert (read(olga, erasure).stage, read(olga, erasure).erased["operations"]) == ("ended", 1)
    assert "late-1" not in dump(superuser)


def test_a_legal_hold_keeps_an_operation_from_erasure_and_from_retention(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    claims = [make_item(State.SUCCEEDED, tenants[0], name) for name in ("held-1", "free-1")]
    tenant = digest(superuser, tenants[0])
    with operator_context(olga.pk, writes=True):
        assert erasures.place_hold(tenant, claims[0].op_digest, reason="court order").sentence == "Done."
    erasure = preview(olga, tenant, ["held-1", "free-1"])
    assert read(olga, erasure).found == {"operations": 2, "held": 1}
    assert start(olga, erasure) == "Done."
    keeper_works(superuser)
    assert (read(olga, erasure).stage, read(olga, erasure).still_there) == ("ended", {"held": 1})
    assert [name for (name,) in superuser.execute("SELECT operation_id FROM work_item")] == ["held-1"]
    age_items(superuser)
    for _ in range(2):
        retire()
        hour_goes_by(superuser)
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (1,)
    with operator_context(olga.pk, writes=True):
        assert start_refusal(tenant) == "on_legal_hold"
        (hold,) = LegalHold.objects.all()
        assert erasures.lift_hold(hold.hold_id, reason="the case is closed").sentence == "Done."
    for _ in range(2):
        retire()
        hour_goes_by(superuser)
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (0,)


def start_refusal(tenant: bytes) -> str | None:
    """Why the whole tenant cannot be erased now."""
    made = erasures.preview(tenant, None, key=settings.CONTEXT_KEY).erasure_id
    assert made
    return erasures.start(made, reason="the contract ended").because


def test_a_tenant_is_erased_by_two_persons_while_its_work_runs(
    olga: Any, otto: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    ada = add_person("ada", *tenants)
    for tenant in tenants:
        paid_with_traces(ada, tenant, "grace-1")
    enqueue(tenants[0], "running-1")
    running = claim_one()
    enqueue(tenants[0], "waits-1")
    before = superuser.execute("SELECT to_jsonb(w) FROM work_item w WHERE tenant_id = %s", [tenants[1]]).fetchall()
    gone = digest(superuser, tenants[0])
    erasure = preview(olga, gone, None)
    assert read(olga, erasure).found == {"operations": 3, "queued": 1, "claimed": 1}
    assert start(olga, erasure) == "Done."
    assert agree(olga, erasure) == "You requested this yourself. Another user must agree."
    assert enqueue(tenants[0], "still-open").outcome == Answer.ENQUEUED
    assert agree(otto, erasure) == "Done."
    with pytest.raises(UnknownTenant):
        enqueue(tenants[0], "too-late")
    with pytest.raises(UnknownTenant):
        PostgresPayloads().put(tenant_id=tenants[0], payload_ref="too-late", body=BODY)
    keeper_works(superuser)
    assert read(olga, erasure).stage == "running", "a worker still has one of its items"
    protocol.complete(running, outcome_code="done")
    keeper_works(superuser)
    assert read(olga, erasure).stage == "ended"
    left = dump(superuser)
    assert [word for word in (tenants[0], "running-1", "waits-1", "still-open") if word in left] == []
    assert left.count("grace-1") > 0, "the other tenant has the same id"
    assert superuser.execute("SELECT to_jsonb(w) FROM work_item w").fetchall() == before
    assert superuser.execute("SELECT count(*) FROM tenant_key").fetchone() == (1,)
    assert superuser.execute("SELECT count(*) FROM audit_entry WHERE tenant_digest = %s", [gone]).fetchone()[0] > 5
    seals.seal()
    assert seals.verify().is_whole


def test_the_erasure_of_a_tenant_ends_on_a_server_whose_transactions_have_lower_numbers(
    olga: Any, otto: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    erasure = preview(olga, digest(superuser, tenants[0]), None)
    assert (start(olga, erasure), agree(otto, erasure)) == ("Done.", "Done.")
    superuser.execute("UPDATE erasure SET agreed_xid = '4000000000'")  # as after pg_restore
    keeper_works(superuser)
    assert read(olga, erasure).stage == "ended"


def test_a_tenant_is_erased_while_workers_run_and_the_others_lose_nothing(
    olga: Any,
    otto: Any,
    bucket: S3Payloads,
    aws_url: str,
    tenants: tuple[str, str],
    superuser: Any,
    own_job_types: None,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    """The payloads are in a bucket, and two workers run while the keeper erases."""
    for name, value in ACCESS.items():
        monkeypatch.setenv({"region_name": "AWS_DEFAULT_REGION"}.get(name, name.upper()), value)
    acted: list[str] = []

    def handler(work: Work) -> str:
        acted.append(f"{work.tenant_id} {work.operation_id}")
        return "done"

    job = define_and_sync(Target.E, handler)
    place = f"s3://{bucket.bucket}/{bucket.prefix}"
    with override_settings(PAYLOADS=place, PAYLOADS_ENDPOINT=aws_url), ThreadPoolExecutor() as threads:
        for number in range(40):
            for tenant, word in zip(tenants, ("north-only", "south-only"), strict=True):
                enqueue_with_payload(tenant, f"{word}-{number}", job=job)
        workers = [threads.submit(in_thread, partial(work_until_idle, [job], seconds=20, concurrency=4)) for _ in "12"]
        erasure = preview(olga, digest(superuser, tenants[0]), None)
        assert [start(olga, erasure), agree(otto, erasure)] == ["Done.", "Done."]
        while not all(worker.done() for worker in workers):
            superuser.execute("UPDATE erasure SET due_at = clock_timestamp() WHERE due_at IS NOT NULL")
            tasks.erase()
        assert {ended for worker in workers for ended in worker.result()} <= {ClaimOutcome.COMPLETED, ClaimOutcome.LOST}
        keeper_works(superuser)
        assert read(olga, erasure).stage == "ended"
        keys = [item["Key"] for item in bucket.client.list_objects_v2(Bucket=bucket.bucket)["Contents"]]
    assert len(keys) == 40
    assert sorted(action for action in acted if tenants[1] in action) == sorted(
        f"{tenants[1]} south-only-{number}" for number in range(40)
    ), "each effect of the other tenant happened once"
    assert superuser.execute("SELECT state, count(*) FROM work_item GROUP BY 1").fetchall() == [("succeeded", 40)]
    seals.seal()
    assert seals.verify().is_whole
    for place, text in (("the database", dump(superuser)), ("the logs", "".join(capfd.readouterr()))):
        assert [word for word in (tenants[0], "north-only") if word in text] == [], place
