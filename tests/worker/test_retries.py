"""A living worker returns an attempt in doubt to the queue, with its stamp, and the retry runs like any other item."""

from datetime import timedelta
from threading import Barrier

import pytest
from django.db import OperationalError

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import Target, did_not_happen
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import State
from fencewatch.workitems.worker.engine import Engine
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories import items
from tests.factories.api_jobs import DAY
from tests.factories.items import add_job_type, claim_one, let_leases_run_out, row
from tests.factories.jobs import define_and_sync, enqueue, make_due, run_once, state_and_outcome
from tests.factories.payment_provider import answer

PAID = answer(200, {"id": "re_1", "status": "succeeded"})


def breaks(work):
    with work.effect():
        raise ConnectionResetError


def nothing_found(work):
    return did_not_happen()


def begun(worker="first"):
    claim = claim_one(worker)
    protocol.begin(claim)
    return claim


@pytest.mark.parametrize("target", [Target.B, Target.C])
def test_retries_run_side_by_side_in_the_worker(tenants, superuser, target):
    together = Barrier(8, timeout=30)

    def handler(work):
        if work.claim.attempts == 1:
            breaks(work)
        with work.effect():
            together.wait()
        return "done"

    def work_off():
        engine = Engine([job], concurrency=10, worker="w", overdue=pytest.fail)
        return engine.run(seconds=60, stop=lambda: False, until_idle=True)

    job = define_and_sync(target, handler, reconcile=nothing_found, backoff=600)
    for number in range(together.parties):
        enqueue(tenants[0], f"op-{number}", job=job)

    assert work_off() == {ClaimOutcome.RELEASED: together.parties}
    make_due(superuser)
    assert work_off() == {ClaimOutcome.COMPLETED: together.parties}


def test_a_retry_keeps_the_stamp_and_counts(tenants, superuser):
    add_job_type()
    items.enqueue(tenants[0])
    first = begun()

    assert protocol.write(Write(Verb.RETRY, first)) == State.QUEUED

    found = row(tenants[0])
    assert (found["effect_fence"], found["unspent_attempts"], found["max_attempts"]) == (
        first.fence,
        0,
        first.max_attempts,
    )
    make_due(superuser)
    second = claim_one("second")
    assert (second.must_reconcile, second.cleared, second.window_from) == (True, False, found["first_effect_at"])


def test_the_backoff_doubles_and_the_last_attempt_waits_a_lease_for_each_earlier_one(tenants, superuser):
    job = define_and_sync(Target.C, breaks, reconcile=nothing_found, backoff=10, lease=600, max_attempts=4)
    enqueue(tenants[0], job=job)
    found = []
    for _ in range(4):
        run_once(job)
        found.append(row(tenants[0]))
        make_due(superuser)

    pauses = [(one["available_at"] - one["updated_at"]).total_seconds() for one in found]
    assert 4 < pauses[0] <= 10
    assert 9 < pauses[1] <= 20
    assert found[2]["available_at"] - found[2]["first_effect_at"] == timedelta(seconds=3 * 600)
    assert state_and_outcome(tenants[0]) == ("unknown", "attempts_used_up")


def test_a_plain_external_call_is_never_retried(tenants, superuser):
    add_job_type()
    items.enqueue(tenants[0])
    claim = begun()
    add_job_type("plain.job", target="D", max_attempts=1)
    with items.guard_off(superuser):  # as if the job type had changed its target during the claim
        superuser.execute("UPDATE work_item SET job_type = 'plain.job'")
    assert claim.attempts < claim.max_attempts
    assert protocol.write(Write(Verb.RETRY, claim)) == State.UNKNOWN


def test_a_verdict_that_was_not_recorded_leads_to_a_retry(tenants, monkeypatch):
    def fail(*_, **__):
        raise OperationalError

    monkeypatch.setattr(protocol, "note_reconcile", fail)
    job = define_and_sync(Target.C, breaks, reconcile=nothing_found)
    enqueue(tenants[0], job=job)
    run_once(job)
    assert state_and_outcome(tenants[0]) == ("queued", "retry")


def test_a_retry_of_a_lost_claim_is_kept_as_a_late_outcome(shop):
    def taken_over(*call):
        let_leases_run_out(shop.superuser)
        shop.superuser.execute(
            "UPDATE work_item SET fence = fence + 1, stamping_fence = fence + 1, attempts = attempts + 1,"
            " lease_owner = 'heir', lease_expires_at = clock_timestamp() + interval '1 minute'"
        )
        answer(502)(*call)

    job = shop.define(remembers_keys=DAY)
    shop.bank.answers.append(taken_over)
    assert run_one(job.definition).ended == ClaimOutcome.LOST
    late = shop.superuser.execute("SELECT detail ->> 'tried' FROM work_event WHERE verb = 'late_outcome'")
    assert late.fetchall() == [("park",)]


@pytest.mark.parametrize(
    ("has_proceeded", "result", "settled", "state"),
    [
        (True, "succeeded", "kept", "queued"),
        (True, "failed", "applied", "failed_terminal"),
        (False, "succeeded", "applied", "succeeded"),
    ],
)
def test_a_webhook_leaves_the_rest_of_a_job_to_its_retry(shop, has_proceeded, result, settled, state):
    rests = []

    def pays(work):
        work.post("/payments", json={})
        rests.append(work.claim.attempts)
        if work.claim.attempts == 1:
            raise ZeroDivisionError

    job = shop.define(pays, remembers_keys=DAY)
    assert shop.run(PAID if has_proceeded else answer(502)) == ("queued", "retry")

    assert job.settle(result, key="1", tenant=shop.tenant).outcome == settled

    assert shop.stands()[0] == state
    if state == "queued":
        assert (shop.run(PAID), rests) == (("succeeded", "done"), [1, 2])


@pytest.mark.parametrize(
    ("verb", "state"), [(Verb.RETRY, State.QUEUED), (Verb.DEFER, State.QUEUED), (Verb.WITHDRAW, State.CLAIMED)]
)
def test_one_statement_writes_many_and_skips_a_locked_item(tenants, superuser, statements_of, verb, state):
    add_job_type()
    for number in range(20):
        items.enqueue(tenants[0], f"op-{number}")
    claims = protocol.claim(job_type=items.JOB_TYPE, worker="w", limit=20)
    items.write_all(Verb.BEGIN, claims)
    writes, states = [Write(verb, claim, "pending") for claim in claims], []

    with superuser.transaction():
        superuser.execute("SELECT FROM work_item WHERE operation_id = %s FOR UPDATE", [claims[0].operation_id])
        sent = statements_of(lambda: states.extend(protocol.send(writes, using="worker", waits=False)))

    assert states == [None, *[state] * 19]
    assert len([one for one in sent if f"fencewatch.{verb}" in one]) == 1
    assert protocol.write(writes[0]) == state
