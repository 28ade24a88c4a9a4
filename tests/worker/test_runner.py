"""
What a worker does with a claim: for all targets it checks its ownership, and treats every unclear outcome as doubt.
"""

import hashlib
import logging
from typing import Any

import pytest
from django.db import connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import FencewatchError, InputRefused, OwnershipLost, Terminal
from fencewatch.workitems.jobs import Answer, Target, Work, cannot_tell, happened
from fencewatch.workitems.states import QuarantineReason
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one, work_until_idle, worker_name
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import TARGETS, define_and_sync, enqueue, notes, run_once, state_and_outcome

CANARY = b'{"version": 1, "amount": 7700250033}'


def acts(work: Work) -> str:
    with work.effect():
        return "acted"


def breaks_after_begin(work: Work) -> str:
    with work.effect():
        raise TimeoutError("the text of an exception may quote op-1")


@pytest.mark.parametrize(
    ("body", "given_hash", "keep", "reason"),
    [
        (CANARY, None, False, "payload_missing"),
        (CANARY, hashlib.sha256(b"other").digest(), True, "hash_mismatch"),
        (CANARY[:-1], None, True, "unparseable"),
        (b'{"version": 9, "amount": 1}', None, True, "unknown_version"),
        (b'{"version": 1, "amount": 0}', None, True, "schema_invalid"),
    ],
)
@pytest.mark.parametrize("target", [Target.A, Target.B, Target.D])
def test_an_invalid_payload_is_quarantined_and_does_not_reach_the_handler(
    tenants: tuple[str, str],
    superuser: Any,
    target: Target,
    body: bytes,
    given_hash: bytes | None,
    keep: bool,
    reason: str,
) -> None:
    called: list[Work] = []

    def handler(work: Work) -> str:
        called.append(work)
        return acts(work)

    job = define_and_sync(target, handler)
    enqueue(tenants[0], job=job, body=body, payload_hash=given_hash, keep=keep)

    assert run_once(job) == ClaimOutcome.QUARANTINED

    assert called == []
    assert state_and_outcome(tenants[0]) == ("quarantined", reason)
    (note,) = notes(superuser)
    assert note[:2] == ("check", reason)
    assert "7700250033" not in str(note[2])


@pytest.mark.parametrize("target", TARGETS)
def test_a_handler_can_quarantine_its_item(tenants: tuple[str, str], superuser: Any, target: Target) -> None:
    def refuses(work: Work) -> str:
        assert work.payload["amount"] == 250
        raise InputRefused("currency_unknown", "/amount")

    job = define_and_sync(target, refuses)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.QUARANTINED
    assert state_and_outcome(tenants[0]) == ("quarantined", "handler_refused")
    assert notes(superuser) == [("check", "handler_refused", {"path": "/amount", "rule": "currency_unknown"})]


def test_a_handlers_reason_is_recorded_without_data(tenants: tuple[str, str], superuser: Any) -> None:
    def refuses(work: Work) -> str:
        raise InputRefused("account NL01 is closed", "/accounts/NL01/0")

    job = define_and_sync(Target.A, refuses)
    enqueue(tenants[0], job=job)

    run_one(job)
    assert notes(superuser) == [("check", "handler_refused", {"path": "/*/*/*", "rule": "unnamed"})]


@pytest.mark.parametrize("inside", [True, False])
def test_a_refusal_after_the_stamp_is_doubt(tenants: tuple[str, str], inside: bool) -> None:
    def refuses(work: Work) -> str:
        if inside:
            with work.effect():
                raise InputRefused("currency_unknown", "/amount")
        work.begin()
        raise InputRefused("currency_unknown", "/amount")

    job = define_and_sync(Target.B, refuses)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.PARKED
    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:handler_refused")


def test_every_reason_for_quarantine_has_a_case_here() -> None:
    tested = {mark.args[1][number][3] for mark in _reasons() for number in range(len(mark.args[1]))}

    assert tested | {"handler_refused", "unknown_job_type"} == set(QuarantineReason)


def _reasons() -> list[pytest.Mark]:
    marks = test_an_invalid_payload_is_quarantined_and_does_not_reach_the_handler.pytestmark  # type: ignore[attr-defined]
    return [mark for mark in marks if "reason" in mark.args[0]]


def test_a_terminal_error_fails_the_item(tenants: tuple[str, str]) -> None:
    def refuses(work: Work) -> str:
        with work.effect():
            raise Terminal("account_closed")

    job = define_and_sync(Target.C, refuses)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.FAILED
    assert state_and_outcome(tenants[0]) == ("failed_terminal", "account_closed")


def test_an_exception_before_the_stamp_releases_the_item_until_its_attempts_are_used_up(
    tenants: tuple[str, str], superuser: Any
) -> None:
    def fails(work: Work) -> str:
        raise ValueError

    job = define_and_sync(Target.B, fails, max_attempts=2, attempts_ceiling=6, backoff=0)
    enqueue(tenants[0], job=job)

    assert [run_once(job) for _ in range(2)] == [ClaimOutcome.RELEASED] * 2
    assert state_and_outcome(tenants[0]) == ("failed_terminal", "attempts_used_up")
    assert run_one(job) is None


def test_an_exception_after_the_stamp_without_a_reconciler_parks(tenants: tuple[str, str]) -> None:
    job = define_and_sync(Target.B, breaks_after_begin, reconcile=None, no_reconciler_because="no consistent read")
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.PARKED
    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:TimeoutError")


def test_a_takeover_without_a_reconciler_parks_and_does_not_act(tenants: tuple[str, str], superuser: Any) -> None:
    called: list[Work] = []

    def handler(work: Work) -> str:
        called.append(work)
        return acts(work)

    job = define_and_sync(Target.B, handler, reconcile=None, no_reconciler_because="no consistent read")
    enqueue(tenants[0], job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="first")
    protocol.begin(claim)
    let_leases_run_out(superuser)

    assert run_once(job) == ClaimOutcome.PARKED
    assert called == []
    assert state_and_outcome(tenants[0]) == ("unknown", "no_reconciler")


def _cannot_connect(work: Work) -> Answer:
    raise ConnectionError


@pytest.mark.parametrize(
    ("reconcile", "evidence"),
    [
        (lambda work: cannot_tell(status=503), {"status": 503}),
        (_cannot_connect, {"error": "ConnectionError"}),
        (lambda work: None, {"error": "reconciler returned no Answer"}),
        (lambda work: happened("two words"), {"error": "reconciler named no outcome code"}),
        (lambda work: cannot_tell(who=work.operation_id), {"withheld": "the evidence held an identifier"}),
        (lambda work: cannot_tell(text="x" * 5_000), {"withheld": "the evidence is too long"}),
        (lambda work: cannot_tell(odd=object()), {"withheld": "the evidence is no plain JSON"}),
    ],
)
def test_a_reconciler_without_a_confident_answer_parks_the_item(
    tenants: tuple[str, str], superuser: Any, reconcile: Any, evidence: dict[str, Any]
) -> None:
    called: list[Work] = []
    job = define_and_sync(Target.C, lambda work: called.append(work) or "acted", reconcile=reconcile)
    enqueue(tenants[0], job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="first")
    protocol.begin(claim)
    let_leases_run_out(superuser)

    assert run_once(job) == ClaimOutcome.PARKED
    assert called == []
    assert state_and_outcome(tenants[0]) == ("unknown", "cannot_tell")
    assert notes(superuser) == [("reconcile", "cannot_tell", evidence)]


def test_a_takeover_of_a_claim_that_never_began_acts_without_asking(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.C, acts)
    enqueue(tenants[0], job=job)
    protocol.claim(job_type=job.name, worker="first")
    let_leases_run_out(superuser)

    assert run_once(job) == ClaimOutcome.COMPLETED
    assert notes(superuser) == []


def test_a_stale_worker_stops_at_its_stamp_and_changes_nothing(tenants: tuple[str, str], superuser: Any) -> None:
    acted: list[str] = []

    def handler(work: Work) -> str:
        if work.claim.worker == "first":
            let_leases_run_out(superuser)
            assert run_once(job, worker="second") == ClaimOutcome.COMPLETED
        with work.effect():
            acted.append(work.claim.worker)
            return "acted"

    job = define_and_sync(Target.C, handler)
    enqueue(tenants[0], job=job)

    assert run_once(job, worker="first") == ClaimOutcome.LOST
    assert acted == ["second"]
    assert state_and_outcome(tenants[0]) == ("succeeded", "acted")
    assert row(tenants[0])["attempts"] == 2
    assert late_events(superuser) == [("rejected", "begin", "first", None)]


def test_a_handler_that_ignores_the_loss_of_its_claim_changes_nothing(tenants: tuple[str, str], superuser: Any) -> None:
    def handler(work: Work) -> str:
        if work.claim.worker == "second":
            return acts(work)
        let_leases_run_out(superuser)
        assert run_once(job, worker="second") == ClaimOutcome.COMPLETED
        for verb in (work.begin, lambda: work.heartbeat(1), work.begin):
            with pytest.raises(OwnershipLost):
                verb()
        return "first"

    job = define_and_sync(Target.C, handler)
    enqueue(tenants[0], job=job)

    assert run_once(job, worker="first") == ClaimOutcome.LOST
    assert state_and_outcome(tenants[0]) == ("succeeded", "acted")
    assert late_events(superuser) == [("late_outcome", "complete", "first", "first")]


def test_an_effect_under_a_lost_claim_is_recorded(tenants: tuple[str, str], superuser: Any) -> None:
    def handler(work: Work) -> str:
        if work.claim.worker == "second":
            raise Terminal("refused")
        with work.effect():
            let_leases_run_out(superuser)
            assert run_once(job, worker="second") in (ClaimOutcome.FAILED, ClaimOutcome.PARKED, ClaimOutcome.COMPLETED)
        return "paid"

    job = define_and_sync(Target.C, handler)
    enqueue(tenants[0], job=job)
    assert run_once(job, worker="first") == ClaimOutcome.LOST
    assert late_events(superuser) == [("late_outcome", "complete", "first", "paid")]


def late_events(superuser: Any) -> list[tuple[Any, ...]]:
    found = superuser.execute(
        "SELECT verb, detail ->> 'tried', worker, outcome_code FROM work_event"
        " WHERE verb IN ('rejected', 'late_outcome')"
    )
    return list(found.fetchall())


def test_an_exception_of_a_worker_that_lost_its_claim_parks_nothing(tenants: tuple[str, str], superuser: Any) -> None:
    def handler(work: Work) -> str:
        if work.claim.worker == "second":
            return acts(work)
        work.begin()
        let_leases_run_out(superuser)
        assert run_once(job, worker="second") == ClaimOutcome.COMPLETED
        raise TimeoutError

    job = define_and_sync(Target.C, handler)
    enqueue(tenants[0], job=job)

    assert run_once(job, worker="first") == ClaimOutcome.LOST
    assert state_and_outcome(tenants[0]) == ("succeeded", "acted")


def test_after_its_deadline_a_worker_does_not_ask_the_database(tenants: tuple[str, str], statements_of: Any) -> None:
    def handler(work: Work) -> str:
        work._deadline = 0.0

        def begin() -> None:
            with pytest.raises(OwnershipLost):
                work.begin()

        assert statements_of(begin) == []
        return "never"

    job = define_and_sync(Target.C, handler)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.LOST
    assert row(tenants[0])["state"] == "claimed"


def test_a_heartbeat_extends_the_lease_only_with_progress(tenants: tuple[str, str], superuser: Any) -> None:
    def expires() -> Any:
        return row(tenants[0])["lease_expires_at"]

    def handler(work: Work) -> str:
        first = expires()
        assert work.heartbeat(1) is True
        second = expires()
        assert second > first
        assert work.heartbeat(1) is False
        assert expires() == second
        assert work.heartbeat(5) is True
        assert row(tenants[0])["progress"] == 5
        assert work.seconds_left() > 59
        return "done"

    job = define_and_sync(Target.C, handler)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.COMPLETED


def test_a_heartbeat_of_a_lost_claim_stops_the_handler(tenants: tuple[str, str], superuser: Any) -> None:
    def handler(work: Work) -> str:
        if work.claim.worker == "second":
            return acts(work)
        let_leases_run_out(superuser)
        run_one(job, worker="second")
        work.heartbeat(1)
        raise AssertionError

    job = define_and_sync(Target.C, handler)
    enqueue(tenants[0], job=job)

    assert run_once(job, worker="first") == ClaimOutcome.LOST


def test_no_outside_effect_starts_inside_a_transaction(tenants: tuple[str, str]) -> None:
    def handler(work: Work) -> str:
        with transaction.atomic(using=work.using):
            return acts(work)

    job = define_and_sync(Target.C, handler)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.RELEASED
    assert row(tenants[0])["effect_at"] is None


def test_a_worker_does_not_claim_inside_a_transaction(tenants: tuple[str, str]) -> None:
    job = define_and_sync(Target.C, acts)

    with transaction.atomic(using="worker"), pytest.raises(RuntimeError, match="inside a transaction"):
        run_one(job)


def test_after_a_broken_connection_the_outcome_is_written_on_a_new_one(
    tenants: tuple[str, str], superuser: Any
) -> None:
    def is_cut_off(work: Work) -> str:
        with work.effect(), connections[work.using].cursor() as cursor:
            cursor.execute("SELECT pg_backend_pid()")
            pid = cursor.fetchone()
        superuser.execute("SELECT pg_terminate_backend(%s, 5000)", pid)
        return "acted"

    job = define_and_sync(Target.D, is_cut_off)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.COMPLETED
    assert state_and_outcome(tenants[0]) == ("succeeded", "acted")


def test_logs_hold_digests_and_no_identifiers(
    tenants: tuple[str, str], caplog: pytest.LogCaptureFixture, capsys: pytest.CaptureFixture[str]
) -> None:
    caplog.set_level(logging.DEBUG)
    job = define_and_sync(Target.B, breaks_after_begin, reconcile=None, no_reconciler_because="none")
    enqueue(tenants[0], job=job)
    capsys.readouterr()

    run_one(job)

    assert "op_" in "".join(record.getMessage() for record in caplog.records)
    output = capsys.readouterr().err
    for secret in (tenants[0], "op-1", "payload of"):
        assert secret not in output
        assert all(secret not in record.getMessage() for record in caplog.records)


def test_a_worker_takes_turns_between_job_types_until_nothing_is_due(tenants: tuple[str, str]) -> None:
    order: list[str] = []

    def handler(work: Work) -> str:
        order.append(work.job.name)
        return "done"

    jobs = [define_and_sync(Target.A, handler, name=name) for name in ("first.job", "second.job")]
    for number in range(3):
        enqueue(tenants[0], f"one-{number}", job=jobs[0])
    enqueue(tenants[0], "two-0", job=jobs[1])

    assert work_until_idle(jobs, seconds=30) == {ClaimOutcome.COMPLETED: 4}
    assert order == ["first.job", "second.job", "first.job", "first.job"]


def test_a_worker_stops_when_its_time_is_over(tenants: tuple[str, str]) -> None:
    job = define_and_sync(Target.A)
    enqueue(tenants[0], job=job)

    assert work_until_idle([job], seconds=0) == {}
    assert work_until_idle([job], seconds=30, stop=lambda: True) == {}
    assert state_and_outcome(tenants[0]) == ("queued", None)


def test_a_workers_name_consists_of_host_process_and_a_random_part() -> None:
    host, pid, own = worker_name().rsplit("/", 2)

    assert host
    assert pid.isdigit()
    assert len(own) == 8
    assert worker_name() == worker_name()


def test_errors_of_this_package_have_one_base() -> None:
    from fencewatch.workitems.jobs.work import BadHandler, InDoubt, PayloadRefused

    assert all(issubclass(kind, FencewatchError) for kind in (BadHandler, InDoubt, PayloadRefused))
