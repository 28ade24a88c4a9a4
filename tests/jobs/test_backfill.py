"""Backfill: many operations with their payloads, in steps, and again after an interruption."""

import json
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
from django.db import transaction

from fencewatch.workitems.errors import BadIdentifier, BadItem, UnknownTenant
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.jobs import backfill as steps
from fencewatch.workitems.jobs.backfill import Backfilled, NewWork, backfill
from fencewatch.workitems.jobs.payloads import LIMIT_BYTES
from fencewatch.workitems.jobs.s3_payloads import S3Payloads
from tests.factories.items import JOB_TYPE, row
from tests.factories.jobs import BODY, define_and_sync, run_once, state_and_outcome


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(steps, "STEP_ITEMS", 10)


def work(tenant_id: str, numbers: range, *, body: bytes = BODY) -> Iterator[NewWork]:
    for number in numbers:
        yield NewWork(tenant_id=tenant_id, operation_id=f"op-{number}", job_type=JOB_TYPE, body=body)


def count(superuser: Any, table: str) -> int:
    return int(superuser.execute(f"SELECT count(*) FROM {table}").fetchone()[0])


@pytest.mark.parametrize(("step_bytes", "left"), [(10_000, 20), (2 * len(BODY), 24)])
def test_an_interrupted_backfill_can_be_run_again_from_the_start(
    step_bytes: int, left: int, superuser: Any, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(steps, "STEP_BYTES", step_bytes)

    def breaks_off() -> Iterator[NewWork]:
        yield from work(tenants[0], range(25))
        raise ConnectionError

    with pytest.raises(ConnectionError):
        backfill(breaks_off())
    assert count(superuser, "work_item") == count(superuser, "payload") == left  # whole steps only
    assert backfill(work(tenants[0], range(33))) == Backfilled(enqueued=33 - left, replays=left)
    assert count(superuser, "work_item") == count(superuser, "payload") == 33


def test_a_worker_finds_the_payload_of_a_backfilled_item(database: Any, tenants: tuple[str, str]) -> None:
    job = define_and_sync(Target.A, lambda work: f"amount:{work.payload['amount']}", name=JOB_TYPE)
    assert backfill(work(tenants[0], range(1))) == Backfilled(enqueued=1)
    run_once(job)
    assert state_and_outcome(tenants[0], "op-0") == ("succeeded", f"amount:{json.loads(BODY)['amount']}")


def test_conflicts_are_counted_and_the_first_ones_named(
    superuser: Any, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(steps, "MAX_NAMED", 12)
    backfill(work(tenants[0], range(5, 30)))
    again = backfill(work(tenants[0], range(40), body=b"{}"))
    assert again == Backfilled(
        enqueued=15, conflicts=25, conflicting=[(tenants[0], f"op-{number}") for number in range(5, 17)]
    )
    assert count(superuser, "payload") == 40  # a conflict leaves none behind


def test_a_backfill_belongs_to_the_callers_transaction(superuser: Any, tenants: tuple[str, str]) -> None:
    with transaction.atomic(using="worker"):
        assert backfill(work(tenants[0], range(25))).enqueued == 25
        transaction.set_rollback(True, using="worker")
    assert count(superuser, "work_item") == count(superuser, "payload") == 0


@pytest.mark.parametrize(
    ("change", "refusal"),
    [
        ({"tenant_id": "nobody"}, UnknownTenant),
        ({"operation_id": ""}, BadIdentifier),
        ({"job_type": ""}, BadItem),
        ({"body": b"x" * (LIMIT_BYTES + 1)}, BadItem),
    ],
)
def test_a_bad_operation_refuses_its_step(
    change: dict[str, Any], refusal: type[Exception], superuser: Any, tenants: tuple[str, str]
) -> None:
    good = list(work(tenants[0], range(15)))
    with pytest.raises(refusal):
        backfill([*good, replace(good[0], **change)])
    assert count(superuser, "work_item") == count(superuser, "payload") == 10


def test_steps_that_run_beside_a_refused_one_are_whole(superuser: Any, tenants: tuple[str, str]) -> None:
    good = list(work(tenants[0], range(60)))
    with pytest.raises(BadItem):
        backfill([*good[:15], replace(good[15], job_type=""), *good[16:]])
    done = count(superuser, "work_item")
    assert done in (10, 20, 30, 40)  # the second step was refused, and the later ones may have started
    assert backfill(good) == Backfilled(enqueued=60 - done, replays=done)


@pytest.mark.xdist_group("aws")
def test_payloads_go_to_the_bucket_if_there_is_one(
    bucket: S3Payloads, superuser: Any, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(steps, "payload_store", lambda using: bucket)
    assert backfill(work(tenants[0], range(2))) == Backfilled(enqueued=2)
    assert bucket.get(tenant_id=tenants[0], payload_ref=row(tenants[0], "op-1")["payload_ref"]) == BODY
    assert count(superuser, "payload") == 0
