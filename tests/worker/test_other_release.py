"""An item that needs another release waits for it, and the newest release that has a running worker claims."""

import json
from types import SimpleNamespace
from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.features.task_backend.payload import schema_of
from fencewatch.workitems.jobs import Target, cannot_tell
from fencewatch.workitems.jobs.registration import job_type_table
from fencewatch.workitems.worker import other_release
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one, work_until_idle
from tests.factories.deploys import Release, in_force, release, report, start
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import define_and_sync, enqueue, make_due, run_once, state_and_outcome
from tests.factories.worker_reports import pass_minutes

NAME = "billing.refund"
WAITS = ("queued", "away:release")


def first(work: Any, invoice: int) -> str:
    return "first"


def second(work: Any, invoice: int, notify: bool = False) -> str:
    return "second"


def demanding(work: Any, invoice: int, currency: str) -> str:
    return "demanding"


async def first_async(work: Any, invoice: int) -> str:
    return "first"


def send(tenant: str, code: Release, operation: str = "op-1", **arguments: Any) -> None:
    enqueue(tenant, operation, job=code[NAME], body=json.dumps({"version": 1, "invoice": 7, **arguments}).encode())


@pytest.fixture(autouse=True)
def _nothing_logged(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(other_release, "_logged_at", {})


@pytest.mark.parametrize(
    ("function", "where"), [(first, {}), (first, {"same_database": True}), (first_async, {"harmless": True})]
)
def test_a_new_argument_waits_at_no_cost_and_runs_as_soon_as_the_new_worker_starts(
    tenants: tuple[str, str], superuser: Any, function: Any, where: dict[str, bool]
) -> None:
    old, new = release(function, backoff=600, **where), release(second, backoff=600, **where)
    start(old, "old")
    send(tenants[0], new, notify=True)

    for _ in range(12):  # more than max_attempts
        make_due(superuser)
        assert work_until_idle(old.values(), seconds=30, concurrency=2) == {ClaimOutcome.RELEASED: 1}
    item = row(tenants[0])
    assert (item["state"], item["outcome_code"], item["attempts"] - item["unspent_attempts"]) == (*WAITS, 0)

    start(new, "new")
    assert run_once(new[NAME]) == ClaimOutcome.COMPLETED
    assert state_and_outcome(tenants[0]) == ("succeeded", "second")


def test_waiting_items_are_logged_once_and_do_not_hold_up_others(
    tenants: tuple[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    old = release(first, harmless=True, backoff=600)
    start(old, "old")
    for number in range(25):
        send(tenants[0], old, f"new-{number}", secret_name=True)
    send(tenants[0], old)

    assert work_until_idle(old.values(), seconds=30) == {ClaimOutcome.RELEASED: 25, ClaimOutcome.COMPLETED: 1}
    assert caplog.text.count("of billing.refund waits for another release, because it has an argument") == 1
    assert "secret_name" not in caplog.text


def test_an_old_item_waits_until_a_required_argument_gets_a_default(
    tenants: tuple[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    def lenient(work: Any, invoice: int, currency: str = "EUR") -> str:
        return currency

    broken, mended = release(demanding), release(lenient)
    start(broken, "broken")
    send(tenants[0], broken)

    assert run_once(broken[NAME]) == ClaimOutcome.RELEASED
    assert 'it lacks the argument "currency"' in caplog.text
    start(mended, "mended")
    run_once(mended[NAME])
    assert state_and_outcome(tenants[0]) == ("succeeded", "EUR")


def test_an_item_that_no_release_takes_is_quarantined_in_the_end(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(other_release, "CLAIMS", 2)
    old = release(first)
    start(old, "old")
    send(tenants[0], old, notify=True)

    assert run_once(old[NAME]) == ClaimOutcome.RELEASED
    make_due(superuser)
    assert run_once(old[NAME]) == ClaimOutcome.QUARANTINED


@pytest.mark.parametrize(
    ("body", "ends"),
    [
        (b'{"version": 2, "anything": 1}', WAITS),
        (b'{"version": 3, "amount": 1}', ("quarantined", "unknown_version")),
        (b'{"version": 1, "amount": 1, "more": 1}', ("quarantined", "schema_invalid")),
        (b'{"version": 1}', ("quarantined", "schema_invalid")),
    ],
)
def test_with_a_written_schema_only_the_next_version_waits(
    tenants: tuple[str, str], body: bytes, ends: tuple[str, str]
) -> None:
    job = define_and_sync(Target.D)
    enqueue(tenants[0], job=job, body=body)

    run_once(job)

    assert state_and_outcome(tenants[0]) == ends


@pytest.mark.parametrize("call", [{"args": [1, 2], "kwargs": {}}, {"args": [1], "kwargs": {"notify": True}}])
def test_a_new_argument_of_a_task_waits(tenants: tuple[str, str], call: dict[str, Any]) -> None:
    task = SimpleNamespace(func=lambda invoice: None, takes_context=False)
    job = define_and_sync(Target.D, schema={1: schema_of(task)})
    enqueue(tenants[0], job=job, body=json.dumps({"version": 1, "@task": {}, **call}).encode())

    run_once(job)

    assert state_and_outcome(tenants[0]) == WAITS


def test_a_lookup_that_cannot_read_the_payload_does_not_make_the_item_unknown(
    tenants: tuple[str, str], superuser: Any
) -> None:
    job = define_and_sync(Target.C, reconcile=lambda work: cannot_tell(amount=work.payload["amount"]))
    enqueue(tenants[0], job=job, body=b'{"version": 2}')
    (claim,) = protocol.claim(job_type=job.name, worker="newer/1/aaaa")
    protocol.begin(claim)
    let_leases_run_out(superuser)

    run_once(job)

    assert state_and_outcome(tenants[0]) == WAITS
    make_due(superuser)
    assert protocol.claim(job_type=job.name, worker="newer/2/aaaa")[0].must_reconcile


def test_a_new_job_type_waits_for_its_worker(tenants: tuple[str, str]) -> None:
    old, new = release(first, "billing.other"), release(first)
    start(old, "old")
    send(tenants[0], new)

    assert work_until_idle(old.values(), seconds=30) == {}
    start(new, "new")
    assert run_once(new[NAME]) == ClaimOutcome.COMPLETED


@pytest.mark.usefixtures("database")
def test_an_old_worker_that_restarts_takes_over_only_when_the_new_ones_have_stopped(superuser: Any) -> None:
    old, new = release(first), release(second, lease=90)
    start(old, "old")
    running = start(new, "new")

    assert job_type_table.sync(old, by_worker=True).outdated == [NAME]
    pass_minutes(superuser, 1, "job_type_version", "synced_at")
    report(old, "old")
    assert in_force(new)

    running.leave()
    report(old, "old")
    assert in_force(old)

    report(new, "new, after a pause")
    assert in_force(new)


@pytest.mark.usefixtures("database")
def test_a_rollback_works_at_once_if_the_new_workers_are_gone_or_by_a_sync(superuser: Any) -> None:
    old, new = release(first), release(second, lease=90)
    start(old, "old")
    start(new, "new")
    pass_minutes(superuser, 1)  # it was killed

    start(old, "old")
    assert in_force(old)

    start(new, "new")
    assert in_force(new)
    job_type_table.sync(old)
    report(new, "new")
    assert in_force(old)


@pytest.mark.usefixtures("database")
@pytest.mark.parametrize(("change", "returns"), [({}, True), ({"approve_first_run": True}, False)])
def test_after_a_withdrawn_canary_old_workers_go_on_if_only_arguments_had_changed(
    superuser: Any, change: dict[str, bool], returns: bool
) -> None:
    old, new = release(first), release(second, **change)
    start(old, "old")
    job_type_table.sync(new, by_worker=True)
    report(old, "old")
    assert in_force(new)  # its worker is still starting

    pass_minutes(superuser, 1, "job_type_version", "synced_at")
    report(old, "old")

    assert in_force(old) is returns


def test_a_worker_with_a_definition_that_was_never_synced_changes_nothing(tenants: tuple[str, str]) -> None:
    old, new = release(first), release(second)
    job_type_table.sync(old)
    send(tenants[0], old)

    report(new, "new")

    assert not in_force(new)
    assert run_one(old[NAME]) is not None
