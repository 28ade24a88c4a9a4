"""Reconcilers: a run asks the target under its own fence, and its verdict changes the item."""

from typing import Any

import pytest
from django.db import connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import Target, Work, cannot_tell, did_not_happen, happened
from fencewatch.workitems.jobs.registration import job_type_table, registry
from fencewatch.workitems.worker import reconciler, tasks
from fencewatch.workitems.worker.reconciler import Landed
from fencewatch.workitems.worker.runner import run_one
from tests.factories.actions import act, age_items, seen
from tests.factories.items import claim_one, row
from tests.factories.jobs import define_and_sync, enqueue, parked, request_reconcile, state_and_outcome
from tests.factories.people import add_person


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_person("ada", tenants[0])


@pytest.mark.parametrize(
    ("answer", "landed", "state"),
    [
        (happened("paid", status="paid"), Landed.SUCCEEDED, "succeeded"),
        (did_not_happen(checked="by key"), Landed.UNKNOWN, "unknown"),
        (cannot_tell(status="pending"), Landed.UNKNOWN, "unknown"),
    ],
)
def test_a_run_reconciles_under_its_own_fence_and_its_verdict_counts(
    ada: Any, tenants: tuple[str, str], superuser: Any, answer: Any, landed: Landed, state: str
) -> None:
    asked: list[Work] = []

    def ask(work: Work) -> Any:
        asked.append(work)
        assert not connections["reconciler"].in_atomic_block
        return answer

    job = define_and_sync(Target.C, reconcile=ask)
    claim = parked(tenants[0], job)
    request_reconcile(ada, claim)
    run = reconciler.take(registry.job_types(), owner="host/9/rec")
    assert run is not None
    assert reconciler.carry_out(run, job) is landed
    assert (asked[0].tenant_id, asked[0].operation_id, asked[0].fence) == (tenants[0], "op-1", run.claim.fence)
    assert asked[0].fence > claim.fence
    assert state_and_outcome(tenants[0])[0] == state
    evidence = superuser.execute("SELECT verdict, evidence, owner FROM reconcile_run").fetchone()
    assert evidence == (str(answer.verdict), dict(answer.evidence), "host/9/rec")


def test_the_reconciler_may_read_the_payload_and_cannot_begin(ada: Any, tenants: tuple[str, str]) -> None:
    read: list[Any] = []

    def ask(work: Work) -> Any:
        read.append(work.payload["amount"])
        work.begin()  # a reconcile is no attempt
        return happened("paid")

    job = define_and_sync(Target.C, reconcile=ask)
    claim = parked(tenants[0], job)
    request_reconcile(ada, claim)
    before = row(tenants[0])
    reconciler.reconcile_waiting(registry.job_types(), seconds=60)
    assert read == [250]
    assert row(tenants[0]) | {"fence": 0} == before | {"fence": 0}


@pytest.mark.parametrize("fault", [RuntimeError("the API is down"), "no answer", None])
def test_a_failed_reconcile_means_cannot_tell(ada: Any, tenants: tuple[str, str], superuser: Any, fault: Any) -> None:
    def ask(work: Work) -> Any:
        if isinstance(fault, Exception):
            raise fault
        return fault

    job = define_and_sync(Target.C, reconcile=ask)
    request_reconcile(ada, parked(tenants[0], job))
    assert reconciler.reconcile_waiting(registry.job_types(), seconds=60) == 1
    verdict, evidence = superuser.execute("SELECT verdict, evidence FROM reconcile_run").fetchone()
    assert verdict == "cannot_tell"
    assert "API" not in str(evidence)


def test_evidence_with_an_identifier_is_withheld(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.C, reconcile=lambda work: happened("paid", of=work.operation_id))
    request_reconcile(ada, parked(tenants[0], job))
    reconciler.reconcile_waiting(registry.job_types(), seconds=60)
    assert superuser.execute("SELECT evidence FROM reconcile_run").fetchone() == (
        {"withheld": "the evidence held an identifier"},
    )


def test_after_the_key_window_a_reconcile_without_a_result_means_cannot_tell(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    job = define_and_sync(Target.C, reconcile=lambda work: did_not_happen())
    claim = parked(tenants[0], job)
    age_items(superuser, seconds=86_400)
    request_reconcile(ada, claim)
    reconciler.reconcile_waiting(registry.job_types(), seconds=60)
    assert superuser.execute("SELECT verdict, evidence ->> 'key_window' FROM reconcile_run").fetchone() == (
        "cannot_tell",
        "over",
    )


def test_a_redriven_item_is_reconciled_again_if_the_key_window_is_nearly_over(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    asked: list[int] = []

    def ask(work: Work) -> Any:
        asked.append(work.fence)
        return did_not_happen()

    job = define_and_sync(Target.C, reconcile=ask)
    claim = parked(tenants[0], job)
    request_reconcile(ada, claim)
    reconciler.reconcile_waiting(registry.job_types(), seconds=60)
    assert act(ada, "redrive", claim.op_digest, seen(tenants[0])).outcome == "applied"
    age_items(superuser, seconds=86_400)  # the item waited in the queue
    assert run_one(job) is not None
    assert len(asked) == 2
    assert state_and_outcome(tenants[0]) == ("unknown", "cannot_tell")


def test_a_redriven_item_within_the_key_window_runs_without_a_reconcile(ada: Any, tenants: tuple[str, str]) -> None:
    asked: list[int] = []

    def ask(work: Work) -> Any:
        asked.append(work.fence)
        return did_not_happen()

    def handle(work: Work) -> str:
        with work.effect():
            return "paid"

    job = define_and_sync(Target.C, handle, reconcile=ask)
    claim = parked(tenants[0], job)
    request_reconcile(ada, claim)
    reconciler.reconcile_waiting(registry.job_types(), seconds=60)
    act(ada, "redrive", claim.op_digest, seen(tenants[0]))
    run_one(job)
    assert (len(asked), state_and_outcome(tenants[0])) == (1, ("succeeded", "paid"))


def test_a_process_takes_only_runs_of_its_own_job_types_and_outside_a_transaction(
    ada: Any, tenants: tuple[str, str]
) -> None:
    job = define_and_sync(Target.C)
    request_reconcile(ada, parked(tenants[0], job))
    with registry.isolated():
        assert reconciler.take(registry.job_types(), owner="x") is None
    with transaction.atomic(using="reconciler"), pytest.raises(RuntimeError, match="inside a transaction"):
        reconciler.take({job.name: job}, owner="x")
    assert reconciler.take({job.name: job}, owner="x") is not None


def test_reconciles_of_different_job_types_take_turns(ada: Any, tenants: tuple[str, str]) -> None:
    asked: list[str] = []

    def ask(work: Work) -> Any:
        asked.append(work.job.name)
        return cannot_tell()

    slow, other = (define_and_sync(Target.C, reconcile=ask, name=name) for name in ("test.slow", "test.other"))
    for number, job in enumerate((slow, slow, slow, other)):
        request_reconcile(ada, parked(tenants[0], job, f"op-{number}"))
    reconciler.reconcile_waiting(registry.job_types(), seconds=60)
    assert len(asked) == 4
    assert "test.other" in asked[:2]


@pytest.mark.parametrize("agreed_a_moment_ago", [False, True])
def test_a_process_whose_code_differs_from_the_table_reconciles_nothing(
    ada: Any, tenants: tuple[str, str], superuser: Any, agreed_a_moment_ago: bool
) -> None:
    job = define_and_sync(Target.C, reconcile=lambda work: happened("paid"))
    request_reconcile(ada, parked(tenants[0], job))
    if agreed_a_moment_ago:
        job_type_table.require(job, using="reconciler")
    superuser.execute("UPDATE job_type SET fingerprint = 'other' WHERE name = %s", [job.name])
    reconciler.reconcile_waiting({job.name: job}, seconds=60)
    assert state_and_outcome(tenants[0])[0] == "unknown"


def test_a_process_with_other_code_leaves_the_run_to_another(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    """During a deployment such a process cannot answer, and the next reconcile would come much later."""
    job = define_and_sync(Target.C, reconcile=lambda work: happened("paid"))
    request_reconcile(ada, parked(tenants[0], job))
    for fingerprint in ("other", job.fingerprint):
        superuser.execute("UPDATE job_type SET fingerprint = %s WHERE name = %s", [fingerprint, job.name])
        job_type_table.forget()
        reconciler.reconcile_waiting({job.name: job}, seconds=60)
    assert state_and_outcome(tenants[0]) == ("succeeded", "paid")


def test_the_task_reconciles_due_items(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.C, reconcile=lambda work: happened("paid"))
    parked(tenants[0], job)
    tasks.reconcile()
    assert state_and_outcome(tenants[0])[0] == "unknown"  # the backoff is not over
    age_items(superuser, seconds=60)
    tasks.reconcile()
    assert state_and_outcome(tenants[0]) == ("succeeded", "paid")


def test_items_of_a_removed_job_type_do_not_delay_other_reconciles(tenants: tuple[str, str], superuser: Any) -> None:
    with registry.isolated():
        gone = define_and_sync(Target.C, name="billing.gone")
    for number in range(10):
        enqueue(tenants[0], f"gone-{number}", job=gone)
        protocol.park(claim_one(job_type=gone.name), outcome_code="timeout")
    parked(tenants[0], define_and_sync(Target.C, reconcile=lambda work: happened("paid")))
    age_items(superuser, seconds=60)
    tasks.reconcile()
    assert state_and_outcome(tenants[0]) == ("succeeded", "paid")


def test_without_the_database_the_task_logs_it_and_ends(
    tenants: tuple[str, str], monkeypatch: Any, caplog: Any
) -> None:
    monkeypatch.setattr(reconciler, "schedule", lambda _: (_ for _ in ()).throw(OSError("away")))
    tasks.reconcile()
    assert "reconciling ended early" in caplog.text
