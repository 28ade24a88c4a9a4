"""An item does not end as failed while a call of an earlier claim may still arrive."""

import time
from contextlib import suppress
from dataclasses import replace
from typing import Any

import psycopg
import pytest

from fencewatch.dashboard.services import actions
from fencewatch.dashboard.services.caller import Caller
from fencewatch.workitems import protocol
from fencewatch.workitems.errors import Terminal
from fencewatch.workitems.jobs import Answer, Target, Work, did_not_happen, happened
from fencewatch.workitems.jobs.registration import job_type_table, registry
from fencewatch.workitems.jobs.targets.idempotent_api import http, idempotent_call, look_up
from fencewatch.workitems.jobs.work import BadHandler
from fencewatch.workitems.worker import reconciler
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.actions import act, reconcile_with, seen
from tests.factories.items import JOB_TYPE, guard_off, let_leases_run_out, moving_times, row
from tests.factories.jobs import KEY, define_and_sync, enqueue, make_due, notes, state_and_outcome
from tests.factories.payment_provider import act_and_hang_up, answer, provider
from tests.factories.people import add_person

FOREIGN_CLAIM = (
    "UPDATE work_item SET state = 'claimed', fence = fence + 1, attempts = attempts + 1, lease_owner = 'old',"
    " lease_expires_at = clock_timestamp() + interval '1 minute'"
)


def die_after_begin(work: Work) -> None:
    """Let the first claim begin and fail while its call is on its way."""
    if work.claim.attempts == 1:
        work.begin()
        raise RuntimeError("no answer")


def age_item(superuser: Any, hours: int) -> None:
    with moving_times(superuser):
        superuser.execute(
            "UPDATE work_item SET enqueued_at = enqueued_at - make_interval(hours => %s), first_effect_at ="
            " first_effect_at - make_interval(hours => %s)",
            [hours, hours],
        )


def test_after_a_foreign_worker_the_key_window_starts_at_the_enqueue(
    database: Any, superuser: Any, tenants: tuple[str, str], foreign: psycopg.Connection[Any]
) -> None:
    calls: list[int] = []

    def pay(work: Work) -> str:
        work.begin()
        calls.append(work.fence)
        return "paid"

    job = define_and_sync(Target.C, pay, foreign_claims=True)
    enqueue(tenants[0], job=job)
    foreign.execute(FOREIGN_CLAIM)
    age_item(superuser, 72)
    let_leases_run_out(superuser)
    ran = run_one(job)
    assert ran is not None
    assert ran.ended == ClaimOutcome.PARKED
    assert calls == []
    assert notes(superuser)[-1][1] == "cannot_tell"


def test_without_the_time_of_the_first_effect_the_key_window_is_unknown(
    database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    calls: list[int] = []

    def pay(work: Work) -> str:
        die_after_begin(work)
        calls.append(work.fence)
        return "paid"

    job = define_and_sync(Target.C, pay)
    enqueue(tenants[0], job=job)
    run_one(job)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET first_effect_at = NULL")
    make_due(superuser)
    run_one(job)
    assert calls == []
    assert state_and_outcome(tenants[0]) == ("unknown", "cannot_tell")
    assert notes(superuser)[-1][1:] == ("cannot_tell", {"checked": "by key", "key_window": "unknown"})


def test_a_worker_does_not_call_after_the_key_window_ended(
    database: Any, superuser: Any, tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    seconds_left: list[float] = []
    refused: list[str] = []
    calls: list[int] = []

    def pay(
        work: Work,
    ) -> str:  # an assertion in a handler would count as a failed handler, so the test checks these lists
        die_after_begin(work)
        assert work.act_before is not None
        seconds_left.append(work.act_before - time.monotonic())
        work.heartbeat(1)
        monkeypatch.setattr(work, "act_before", time.monotonic())  # as after an hour of heartbeats
        try:
            work.begin()
        except BadHandler as error:
            refused.append(str(error))
            raise
        calls.append(work.fence)
        return "paid"

    job = define_and_sync(Target.C, pay)
    enqueue(tenants[0], job=job)
    run_one(job)
    age_item(superuser, 23)
    make_due(superuser)
    ran = run_one(job)
    assert ran is not None
    assert ran.ended == ClaimOutcome.RELEASED
    assert seconds_left == [pytest.approx(KEY.window.total_seconds() - 23 * 3600, abs=30)]
    assert ["key's window" in message for message in refused] == [True]
    age_item(superuser, 1)
    make_due(superuser)
    run_one(job)
    assert calls == []
    assert state_and_outcome(tenants[0]) == ("unknown", "cannot_tell")


def test_an_item_does_not_fail_while_an_earlier_call_may_still_arrive(
    database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    def pay(work: Work) -> str:
        die_after_begin(work)
        raise Terminal("account_closed")

    job = define_and_sync(Target.C, pay)
    enqueue(tenants[0], job=job)
    run_one(job)
    make_due(superuser)
    run_one(job)
    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:account_closed")


def test_an_item_is_not_quarantined_while_an_earlier_call_may_still_arrive(
    database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    def pay(work: Work) -> str:
        die_after_begin(work)
        return "paid"

    job = define_and_sync(Target.C, pay)
    enqueue(tenants[0], job=job)
    run_one(job)
    make_due(superuser)
    superuser.execute("DELETE FROM payload")
    run_one(job)
    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:payload_missing")


def test_a_mismatch_answer_is_doubt_if_the_key_may_have_acted(
    database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    """A request with another body gets the answer "mismatch", although the first request paid."""
    with provider() as bank, http(base_url=bank.url) as client:

        def pay(work: Work) -> str:
            idempotent_call(work, client=client, url="/payments", json={"fence": work.fence})
            return "paid"

        def ask(work: Work) -> Answer:
            found = look_up(client=client, url=f"/payments/{work.identity_key}")
            return did_not_happen() if found is None else happened("paid")

        job = define_and_sync(Target.C, pay, reconcile=ask)
        enqueue(tenants[0], job=job)
        bank.answers += [
            act_and_hang_up,
            answer(404),
            answer(404),
            answer(422),
        ]  # the lookup does not know the payment yet
        run_one(job)
        make_due(superuser)
        run_one(job)
        assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:refused_422")
        assert len(bank.effects) == 1


def test_an_item_that_began_is_not_repeated_after_its_job_type_became_type_a(
    database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    calls: list[str] = []

    def call(work: Work) -> str:
        work.begin()
        calls.append("outside")
        raise SystemExit

    job = define_and_sync(Target.C, call)
    enqueue(tenants[0], job=job)
    with pytest.raises(SystemExit):
        run_one(job)
    let_leases_run_out(superuser)

    def write(work: Work) -> str:
        calls.append("inside")
        return "paid"

    with registry.isolated():
        job = define_and_sync(Target.A, write)
        job_type_table.forget()
        run_one(job)
    assert calls == ["outside"]
    assert state_and_outcome(tenants[0]) == ("unknown", "no_reconciler")


@pytest.mark.parametrize("before", ["a foreign worker held it", "a failover may have lost a claim"])
@pytest.mark.parametrize("was", [Target.C, Target.A])
def test_an_item_that_may_have_acted_elsewhere_does_not_run_as_type_a(
    tenants: tuple[str, str], superuser: Any, foreign: psycopg.Connection[Any], before: str, was: Target
) -> None:
    """Type A says nothing about effects at the target that the job type had before."""
    first = define_and_sync(was, foreign_claims=True)
    enqueue(tenants[0], job=first)
    if before == "a failover may have lost a claim":
        with guard_off(superuser):
            superuser.execute("UPDATE work_item SET enqueue_timeline = 0")
    else:
        foreign.execute(FOREIGN_CLAIM)
        let_leases_run_out(superuser)
    with registry.isolated():
        run_one(define_and_sync(Target.A))
    assert state_and_outcome(tenants[0]) == (("succeeded", "done") if was == Target.A else ("unknown", "no_reconciler"))


@pytest.mark.parametrize("evidence", ["paid\x00", "half \ud800"])
def test_a_verdict_with_invalid_evidence_is_recorded_without_it(
    evidence: str, database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    def pay(work: Work) -> str:
        die_after_begin(work)
        raise AssertionError("acted again")

    job = define_and_sync(Target.C, pay, reconcile=lambda work: happened("paid", said=evidence))
    enqueue(tenants[0], job=job)
    run_one(job)
    make_due(superuser)
    run_one(job)
    assert state_and_outcome(tenants[0]) == ("succeeded", "paid")
    assert notes(superuser)[-1][2] == {"withheld": "the evidence is not text"}


@pytest.mark.parametrize("sqlstate", ["FW002", "FW009", "55P03"])
def test_a_refusal_of_the_database_is_not_retried(
    sqlstate: str, database: Any, superuser: Any, tenants: tuple[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    def refuse_to_complete(work: Work) -> str:
        superuser.execute("CREATE SEQUENCE refusals")  # a sequence keeps its count after a rollback
        superuser.execute(
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN"
            " IF NEW.state = 'succeeded' THEN PERFORM nextval('fencewatch.refusals');"
            f" RAISE EXCEPTION 'no' USING ERRCODE = '{sqlstate}'; END IF; RETURN NEW; END $$"
        )
        superuser.execute("CREATE TRIGGER refuse BEFORE UPDATE ON work_item FOR EACH ROW EXECUTE FUNCTION refuse()")
        return "done"

    job = define_and_sync(Target.C, refuse_to_complete)
    enqueue(tenants[0], job=job)
    ran = run_one(job)
    assert ran is not None
    assert ran.ended == ClaimOutcome.LEFT
    assert row(tenants[0])["state"] == "claimed"
    assert superuser.execute("SELECT last_value FROM refusals").fetchone() == (1,)
    assert [record.levelname for record in caplog.records if "refused the outcome" in record.getMessage()] == ["ERROR"]


@pytest.mark.parametrize("target", [Target.B, Target.C])
@pytest.mark.parametrize("there", [True, False])
def test_a_missing_key_proves_nothing_about_a_foreign_workers_effect(
    tenants: tuple[str, str], superuser: Any, foreign: psycopg.Connection[Any], target: Target, there: bool
) -> None:
    paid: list[str] = []

    def ask(work: Work) -> Answer:
        return happened("paid") if there else did_not_happen(asked="by key")

    def pay(work: Work) -> str:
        with work.effect():
            paid.append(work.identity_key)
        return "paid"

    job = define_and_sync(target, pay, reconcile=ask, foreign_claims=True)
    enqueue(tenants[0], job=job)
    foreign.execute(FOREIGN_CLAIM)  # the foreign worker pays with its own key and then stops
    let_leases_run_out(superuser)
    run_one(job)
    assert paid == []
    assert state_and_outcome(tenants[0]) == (("succeeded", "paid") if there else ("unknown", "cannot_tell"))


def test_a_missing_key_proves_nothing_about_a_foreign_claim_that_a_failover_lost(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A foreign worker may have paid with its own key, and the standby never got that claim."""
    paid: list[str] = []

    def pay(work: Work) -> str:
        work.begin()
        paid.append(work.identity_key)
        return "paid"

    job = define_and_sync(Target.C, pay, name=JOB_TYPE, foreign_claims=True, settle=0)
    enqueue(tenants[0], job=job)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET enqueue_timeline = 0")
    run_one(job)
    assert (paid, state_and_outcome(tenants[0])) == ([], ("unknown", "cannot_tell"))

    ada = add_person("ada", tenants[0])
    digest = bytes(row(tenants[0])["op_digest"])
    assert act(ada, "reconcile", digest, seen(tenants[0])).outcome == "applied"
    assert reconciler.reconcile_waiting({job.name: job}, seconds=30) == 1
    assert notes(superuser)[-1][1] == "cannot_tell"
    verdict = act(ada, "verdict", digest, seen(tenants[0]), verdict="did_not_happen", evidence="the provider's desk")
    assert verdict.outcome == "applied"
    monkeypatch.setattr(actions, "_pause", lambda: reconciler.reconcile_waiting({job.name: job}, seconds=30))
    assert actions.perform(Caller(user_id=ada.pk), "redrive", digest, seen(tenants[0])).answer.outcome == "applied"
    run_one(job)
    assert (len(paid), state_and_outcome(tenants[0])) == (1, ("succeeded", "paid")), "a person's verdict decides"


@pytest.mark.parametrize(
    "moved", [{"target": Target.B, "key": None}, {"key": replace(KEY, source="other.example/docs")}]
)
def test_a_new_system_is_not_asked_about_effects_at_the_old_one(
    tenants: tuple[str, str], superuser: Any, moved: dict[str, Any]
) -> None:
    asked: list[int] = []

    def ask(work: Work) -> Answer:
        asked.append(work.fence)
        return did_not_happen(asked="by key")

    def pay(work: Work) -> str:
        die_after_begin(work)
        return "paid"

    old = define_and_sync(Target.C, pay, reconcile=None, no_reconciler_because="it had none", backoff=0)
    enqueue(tenants[0], job=old)
    protocol.begin(protocol.claim(job_type=old.name, worker="old")[0])
    with registry.isolated():
        new = define_and_sync(**{"target": Target.C, "reconcile": ask, "handler": pay} | moved)
        let_leases_run_out(superuser)
        run_one(new)
        assert (asked, state_and_outcome(tenants[0])) == ([], ("unknown", "cannot_tell"))


def test_a_foreign_worker_cannot_claim_items_that_may_have_begun(
    tenants: tuple[str, str], superuser: Any, foreign: psycopg.Connection[Any]
) -> None:
    job = define_and_sync(Target.C, foreign_claims=True)
    for operation in ("begun", "begun and queued again", "failed over", "fresh"):
        enqueue(tenants[0], operation, job=job)
    for claim in protocol.claim(job_type=job.name, worker="ours", limit=2):
        protocol.begin(claim)
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET state = 'queued', lease_owner = NULL, lease_expires_at = NULL"
            " WHERE operation_id = 'begun and queued again'"
        )
        superuser.execute("UPDATE work_item SET enqueue_timeline = 0 WHERE operation_id = 'failed over'")
    let_leases_run_out(superuser)
    taken = foreign.execute(f"{FOREIGN_CLAIM} WHERE attempts < max_attempts RETURNING operation_id").fetchall()
    assert taken == [("fresh",)]


@pytest.mark.parametrize("foreign_claims", [False, True])
def test_after_a_failover_a_missing_key_counts_only_without_foreign_workers(
    tenants: tuple[str, str], superuser: Any, foreign_claims: bool
) -> None:
    paid: list[str] = []

    def pay(work: Work) -> str:
        with work.effect():
            paid.append(work.identity_key)
        return "paid"

    job = define_and_sync(
        Target.C, pay, reconcile=lambda work: did_not_happen(asked="by key"), foreign_claims=foreign_claims
    )
    enqueue(tenants[0], job=job)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET enqueue_timeline = 0")
    run_one(job)
    assert len(paid) == (0 if foreign_claims else 1)
    assert state_and_outcome(tenants[0]) == (("unknown", "cannot_tell") if foreign_claims else ("succeeded", "paid"))


def test_after_a_failover_a_foreign_worker_takes_nothing_over(
    tenants: tuple[str, str], superuser: Any, foreign: psycopg.Connection[Any]
) -> None:
    enqueue(tenants[0], job=define_and_sync(Target.C, foreign_claims=True))
    assert foreign.execute(FOREIGN_CLAIM).rowcount == 1
    let_leases_run_out(superuser)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET enqueue_timeline = 0")
    assert foreign.execute(FOREIGN_CLAIM).rowcount == 0


@pytest.mark.parametrize("how", ["raises", "dies"])
def test_after_its_last_attempt_an_item_is_unknown_if_a_call_may_still_arrive(
    tenants: tuple[str, str], superuser: Any, how: str
) -> None:
    ada = add_person("ada", tenants[0])

    def pay(work: Work) -> str:
        raise SystemExit if how == "dies" else ValueError

    job = define_and_sync(Target.C, pay, name=JOB_TYPE, max_attempts=1, attempts_ceiling=2, settle=0)
    enqueue(tenants[0], job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="first")
    protocol.begin(claim)
    protocol.park(claim, outcome_code="timeout")
    assert reconcile_with(ada, claim, "did_not_happen") == "unknown"
    assert act(ada, "redrive", claim.op_digest, seen(tenants[0])).outcome == "applied"
    with suppress(SystemExit):
        run_one(job)
    let_leases_run_out(superuser)
    protocol.sweep()
    assert row(tenants[0])["state"] == "unknown"
