"""If a key record has expired, no worker claims items of its job type. Everything else goes on."""

import dataclasses
from datetime import UTC, date, datetime, timedelta
from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import Target, did_not_happen, happened
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker import reconciler
from fencewatch.workitems.worker.runner import run_one
from tests.factories import items
from tests.factories.jobs import KEY, define, define_and_sync, enqueue, expire_key_records, parked, request_reconcile
from tests.factories.people import add_person

EXPIRED = dataclasses.replace(
    KEY, verified_on=date(2020, 1, 1), expires_on=datetime.now(UTC).date() - timedelta(days=1)
)


def test_a_definition_with_an_expired_key_record_is_registered() -> None:
    define(Target.C, key=EXPIRED)

    assert list(job_types()) == ["billing.refund"]


def test_a_worker_claims_nothing_after_the_key_record_expired(tenants: tuple[str, str], superuser: Any) -> None:
    late, fine = define_and_sync(Target.C), define_and_sync(Target.A, name="billing.note")
    enqueue(tenants[0], job=late)
    enqueue(tenants[0], "op-2", job=fine)
    expire_key_records(superuser)

    assert run_one(late) is None
    assert run_one(fine) is not None
    expire_key_records(superuser, days_ago=-1)
    assert run_one(late) is not None


def test_an_item_with_an_expired_key_record_is_not_taken_over(tenants: tuple[str, str], superuser: Any) -> None:
    items.add_job_type()
    items.enqueue(tenants[0])
    items.claim_one()
    items.let_leases_run_out(superuser)
    expire_key_records(superuser)

    assert protocol.claim(job_type=items.JOB_TYPE, worker="host/2/bbbb") == []
    expire_key_records(superuser, days_ago=-1)
    assert len(protocol.claim(job_type=items.JOB_TYPE, worker="host/2/bbbb")) == 1


def test_a_foreign_worker_cannot_claim_after_the_key_record_expired(
    tenants: tuple[str, str], superuser: Any, foreign: Any
) -> None:
    items.add_job_type(foreign_claims=True)
    items.enqueue(tenants[0])
    claim = (
        "UPDATE work_item SET state = 'claimed', fence = fence + 1, attempts = attempts + 1, lease_owner = 'old',"
        " lease_expires_at = clock_timestamp() + interval '1 minute' WHERE operation_id = 'op-1'"
        " AND (state = 'queued' OR state = 'claimed' AND lease_expires_at < clock_timestamp())"
    )
    expire_key_records(superuser)
    assert foreign.execute(claim).rowcount == 0
    expire_key_records(superuser, days_ago=-1)
    assert foreign.execute(claim).rowcount == 1
    items.let_leases_run_out(superuser)
    expire_key_records(superuser)
    assert foreign.execute(claim).rowcount == 0


@pytest.mark.parametrize(
    ("answer", "verdict"),
    [(did_not_happen(asked="by key"), "cannot_tell"), (happened("paid", asked="by key"), "happened")],
)
def test_after_the_key_record_expired_a_missing_key_proves_nothing(
    tenants: tuple[str, str], superuser: Any, answer: Any, verdict: str
) -> None:
    """The record said how long the provider remembers a key. Without it, a missing key may have been forgotten."""
    job = define_and_sync(Target.C, reconcile=lambda work: answer)
    request_reconcile(add_person("ada", tenants[0]), parked(tenants[0], job))
    expired = dataclasses.replace(job, key=EXPIRED)
    superuser.execute("UPDATE job_type SET fingerprint = %s WHERE name = %s", [expired.fingerprint, job.name])
    run = reconciler.take({job.name: expired}, owner="host/9/rec")
    assert run is not None

    reconciler.carry_out(run, expired)

    assert superuser.execute("SELECT verdict FROM reconcile_run").fetchone() == (verdict,)
