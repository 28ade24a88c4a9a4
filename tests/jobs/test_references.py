"""Handlers note what the provider calls an effect. Whatever goes wrong with that never harms the effect."""

from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import AsyncWork, Target, Work, happened
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.worker import reconciler
from fencewatch.workitems.worker.runner import ClaimOutcome, work_until_idle
from tests.factories.items import claim_one, let_leases_run_out
from tests.factories.jobs import define_and_sync, enqueue, notes, parked, request_reconcile, run_once, state_and_outcome
from tests.factories.people import add_person


def kept(superuser: Any) -> list[tuple[str, int]]:
    return list(superuser.execute("SELECT reference, fence FROM provider_reference ORDER BY at").fetchall())


def pay(work: Work) -> str:
    with work.effect():
        work.refer_to("re_3PqX")
    return "paid"


async def pay_async(work: AsyncWork) -> str:
    async with work.effect():
        await work.refer_to("re_3PqX")
    return "paid"


@pytest.mark.parametrize("handler", [pay, pay_async])
@pytest.mark.parametrize("concurrency", [1, 5])
def test_a_reference_is_kept(
    handler: Any, concurrency: int, tenants: tuple[str, str], superuser: Any, caplog: pytest.LogCaptureFixture
) -> None:
    job = define_and_sync(Target.C, handler)
    enqueue(tenants[0], job=job)
    assert work_until_idle([job], seconds=30, concurrency=concurrency) == {ClaimOutcome.COMPLETED: 1}
    assert [reference for reference, _ in kept(superuser)] == ["re_3PqX"]
    assert caplog.text == ""


@pytest.mark.parametrize("text", ["", "re_1\nre_2", "re\0", "canary" * 1_700, "\ud800", None, {"id": "canary"}])
def test_a_bad_reference_harms_no_effect(
    text: Any, tenants: tuple[str, str], superuser: Any, caplog: pytest.LogCaptureFixture
) -> None:
    def pay_and_note(work: Work) -> str:
        work.begin()
        work.refer_to(text)
        return "paid"

    enqueue(tenants[0], job=(job := define_and_sync(Target.C, pay_and_note)))
    assert run_once(job) == ClaimOutcome.COMPLETED
    assert kept(superuser) == []
    assert "was not kept: a reference is text of 1 to 200 printable characters" in caplog.text
    assert "canary" not in caplog.text


def test_a_database_that_refuses_the_reference_harms_no_effect(
    tenants: tuple[str, str], superuser: Any, caplog: pytest.LogCaptureFixture
) -> None:
    superuser.execute("REVOKE EXECUTE ON FUNCTION fencewatch.refer_with_call FROM fencewatch_worker")
    for tenant, handler in zip(tenants, (pay, pay_async), strict=True):
        enqueue(tenant, job=(job := define_and_sync(Target.C, handler, name=handler.__name__)))  # type: ignore[arg-type]
        assert run_once(job) == ClaimOutcome.COMPLETED
    assert caplog.text.count("was not kept: ProgrammingError") == 2
    assert "re_3PqX" not in caplog.text


def test_a_worker_that_lost_its_claim_still_leaves_its_reference(tenants: tuple[str, str], superuser: Any) -> None:
    def pay_too_late(work: Work) -> str:
        work.begin()
        let_leases_run_out(superuser)
        claim_one("winner", job_type=work.job.name)
        work.refer_to("re_late")
        return "paid"

    enqueue(tenants[0], job=(job := define_and_sync(Target.C, pay_too_late)))
    assert run_once(job) == ClaimOutcome.LOST
    ((reference, fence),) = kept(superuser)
    (newest,) = superuser.execute("SELECT fence FROM work_item").fetchone()
    assert (reference, fence < newest) == ("re_late", True)


def test_type_a_has_no_provider(tenants: tuple[str, str], superuser: Any, caplog: pytest.LogCaptureFixture) -> None:
    def write(work: Work) -> str:
        work.refer_to("re_3PqX")
        return "written"

    enqueue(tenants[0], job=(job := define_and_sync(Target.A, write)))
    assert run_once(job) == ClaimOutcome.COMPLETED
    assert kept(superuser) == []
    assert "a type A handler has no provider" in caplog.text


def test_the_log_masks_the_references_in_errors(
    tenants: tuple[str, str], superuser: Any, caplog: pytest.LogCaptureFixture
) -> None:
    def pay_and_fail(work: Work) -> str:
        work.begin()
        work.refer_to("re_3PqX")
        raise ValueError("no receipt of re_3PqX")

    def ask(work: Work) -> Any:
        raise ValueError(f"{work.references} is not there")

    enqueue(tenants[0], job=(job := define_and_sync(Target.C, pay_and_fail, reconcile=ask)))
    assert run_once(job) == ClaimOutcome.PARKED
    assert "ValueError: no receipt of [masked]" in caplog.text
    assert "ValueError: ('[masked]',) is not there" in caplog.text


# -- Reconcilers ------------------------------------------------------------------------------------------------------


def test_a_reconciler_asks_by_the_references_of_earlier_claims(tenants: tuple[str, str], superuser: Any) -> None:
    asked: list[tuple[str, ...]] = []

    def ask(work: Work) -> Any:
        asked.append(work.references)
        return happened("found_paid", named=work.references[0])

    enqueue(tenants[0], job=(job := define_and_sync(Target.C, pay, reconcile=ask)))
    died = claim_one(job_type=job.name)
    protocol.begin(died)
    for reference in ("re_1", "re_2"):
        protocol.refer(died, reference=reference)
    let_leases_run_out(superuser)
    assert run_once(job) == ClaimOutcome.COMPLETED
    assert asked == [("re_2", "re_1")]
    assert state_and_outcome(tenants[0]) == ("succeeded", "found_paid")
    ((_, _, evidence),) = notes(superuser)
    assert evidence == {"withheld": "the evidence held an identifier"}  # everybody can read it


def test_a_reconciler_notes_what_it_finds(tenants: tuple[str, str], superuser: Any) -> None:
    def ask(work: Work) -> Any:
        assert work.references == ()
        work.refer_to("re_found")
        return happened("found_paid")

    job = define_and_sync(Target.C, reconcile=ask)
    claim = parked(tenants[0], job)
    request_reconcile(add_person("ada", tenants[0]), claim)
    assert reconciler.reconcile_waiting(registry.job_types(), seconds=60) == 1
    assert state_and_outcome(tenants[0]) == ("succeeded", "found_paid")
    ((reference, fence),) = kept(superuser)
    assert (reference, fence > claim.fence) == ("re_found", True)
