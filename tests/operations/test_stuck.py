"""Items that no process moves on: a person can always take a next step, and no item delays the others."""

from typing import Any

import psycopg
import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from fencewatch.workitems.worker import reconciler
from tests.factories.actions import act, age_answers, age_items, answer_waiting_run, audit_entries, reconcile_with, seen
from tests.factories.items import add_job_type, claim_one, enqueue, fail_over, guard_off, make_item, parked, row
from tests.factories.people import add_person
from tests.factories.second_person import decide, newest_request, send_request
from tests.fixtures.threads import start_until_it_waits


def take_run(*job_types: str) -> int:
    """Take the next reconcile run, as a reconciler's process does. Returns its number."""
    with connections["reconciler"].cursor() as cursor:
        cursor.execute("SELECT run_id FROM fencewatch.take_run(%s, 'host/9/rec')", [list(job_types or ("test.job",))])
        return int(cursor.fetchone()[0])


def give_verdict(person: Any, claim: Claim, verdict: str = "happened", **more: Any) -> ActionResult:
    return act(person, "verdict", claim.op_digest, seen(claim.tenant_id), verdict=verdict, **more)


# -- nobody answers ---------------------------------------------------------------------------------------------------


def test_a_person_may_give_a_verdict_if_no_process_can_reconcile(ada: Any, claim: Claim) -> None:
    assert give_verdict(ada, claim).because == "ask_first"
    assert act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id)).outcome == "applied"
    assert reconciler.reconcile_waiting({}, seconds=60) == 0  # this process knows no job type
    assert give_verdict(ada, claim).state_now == "succeeded"


def test_a_person_may_give_a_verdict_after_the_run_of_a_dead_reconciler_expired(
    ada: Any, claim: Claim, superuser: Any
) -> None:
    act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id))
    take_run()
    assert give_verdict(ada, claim).because == "reconcile_runs"
    superuser.execute("UPDATE reconcile_run SET expires_at = clock_timestamp() - interval '1 second'")
    assert give_verdict(ada, claim).state_now == "succeeded"


def test_a_waiting_reconcile_does_not_block_a_verdict(ada: Any, claim: Claim, superuser: Any) -> None:
    reconcile_with(ada, claim, "cannot_tell")
    age_items(superuser, seconds=3600)
    age_answers(superuser, seconds=3600)
    assert reconciler.schedule() == 1
    assert give_verdict(ada, claim).state_now == "succeeded"


def test_a_verdict_is_refused_if_a_reconcile_was_taken_meanwhile(ada: Any, claim: Claim, superuser: Any) -> None:
    act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id))
    seen_item = seen(claim.tenant_id)
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item FOR UPDATE")
        verdict = start_until_it_waits(lambda: act(ada, "verdict", claim.op_digest, seen_item), superuser)
        take_run()
    assert (verdict.result().outcome, verdict.result().because) == ("refused", "reconcile_runs")
    assert audit_entries(superuser, "verdict")[-1][2:4] == ("refused", "reconcile_runs")


def test_a_job_type_whose_reconciler_dies_is_reconciled_after_the_others(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type("dying.job", settle_seconds=0)
    for number in range(3):
        make_item(State.UNKNOWN, tenants[0], f"dying-{number}", job_type="dying.job")
    other = parked(tenants[0])
    assert reconciler.schedule() == 0  # the pause before the first one
    with connections["reconciler"].cursor() as cursor:
        for number in range(3):
            digest = row(tenants[0], f"dying-{number}")["op_digest"]
            assert act(ada, "reconcile", digest, seen(tenants[0], f"dying-{number}")).outcome == "applied"
        assert act(ada, "reconcile", other.op_digest, seen(tenants[0])).outcome == "applied"
        taken = []
        for _ in range(4):  # each process dies as soon as it asks for the first job type
            cursor.execute("SELECT job_type FROM fencewatch.take_run(%s, 'host/9/rec')", [["dying.job", "test.job"]])
            taken.append(cursor.fetchone()[0])
    assert taken == ["dying.job", "test.job", "dying.job", "dying.job"]


# -- a person against the system's answer -----------------------------------------------------------------------------


def test_against_the_systems_answer_a_person_needs_evidence_and_a_second_person(
    ada: Any, claim: Claim, superuser: Any
) -> None:
    reconcile_with(ada, claim, "did_not_happen")
    assert give_verdict(ada, claim).because == "second_person_needed"
    seen_item = seen(claim.tenant_id)
    assert (
        send_request(ada, "verdict", claim.op_digest, seen_item, inputs={"verdict": "happened"}).because
        == "evidence_missing"
    )
    asked = send_request(
        ada, "verdict", claim.op_digest, seen(claim.tenant_id), inputs={"verdict": "happened"}, evidence="the statement"
    )
    assert asked.outcome == "applied"
    assert decide(add_person("bea", claim.tenant_id), newest_request(superuser)).state_now == "succeeded"


def test_the_systems_answer_counts_until_the_next_claim(ada: Any, claim: Claim) -> None:
    reconcile_with(ada, claim, "did_not_happen")
    for verb in ("redrive", "abandon", "reconcile"):
        assert act(ada, verb, claim.op_digest, seen(claim.tenant_id)).outcome == "applied"
    assert give_verdict(ada, claim).because == "second_person_needed"


def test_a_later_cannot_tell_does_not_cancel_the_systems_earlier_answer(ada: Any, claim: Claim) -> None:
    reconcile_with(ada, claim, "did_not_happen")
    reconcile_with(ada, claim, "cannot_tell")
    assert give_verdict(ada, claim).because == "second_person_needed"


# -- nobody can tell --------------------------------------------------------------------------------------------------


def test_an_item_that_nobody_can_clarify_is_closed_as_unknown(ada: Any, claim: Claim, superuser: Any) -> None:
    reconcile_with(ada, claim, "cannot_tell")
    before = row(claim.tenant_id)
    assert (before["closed"], give_verdict(ada, claim, "cannot_tell", evidence="").state_now) == (False, "unknown")
    after = row(claim.tenant_id)
    assert (after["closed"], after["updated_at"]) == (True, before["updated_at"])
    assert audit_entries(superuser, "verdict")[-1][2] == "applied"


def test_the_schedule_does_not_reconcile_closed_items(ada: Any, claim: Claim, superuser: Any) -> None:
    reconcile_with(ada, claim, "cannot_tell")
    age_items(superuser, seconds=3600)
    age_answers(superuser, seconds=3600)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET closed = true")
    assert reconciler.schedule() == 0
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET closed = false")
    assert reconciler.schedule() == 1


def test_a_reconcile_opens_a_closed_item_again(ada: Any, claim: Claim) -> None:
    reconcile_with(ada, claim, "cannot_tell")
    give_verdict(ada, claim, "cannot_tell")
    assert act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id)).outcome == "applied"
    assert row(claim.tenant_id)["closed"] is False
    assert answer_waiting_run("happened") == "succeeded"


@pytest.mark.parametrize("verdict", ["happened", "did_not_happen"])
def test_every_other_verdict_needs_evidence(ada: Any, claim: Claim, verdict: str) -> None:
    reconcile_with(ada, claim, "cannot_tell")
    assert give_verdict(ada, claim, verdict, evidence="").because == "evidence_missing"


# -- the queue --------------------------------------------------------------------------------------------------------


def test_a_person_can_abandon_a_queued_item(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    digest = enqueue(tenants[0], job_type="gone.job").op_digest
    assert act(ada, "abandon", digest, seen(tenants[0])).state_now == "failed_terminal"
    ended = row(tenants[0])
    assert (ended["outcome_code"], ended["closed"], ended["attempts"]) == ("abandoned", True, 0)
    assert [entry[2:6] for entry in audit_entries(superuser, "abandon")] == [
        ("applied", None, "queued", "failed_terminal")
    ]


def test_an_abandoned_item_that_may_have_acted_is_unknown_and_not_redriven_by_the_schedule(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    claim = parked(tenants[0], auto_redrives=3, backoff_seconds=0)
    reconcile_with(ada, claim, "did_not_happen")
    assert act(ada, "redrive", claim.op_digest, seen(tenants[0])).state_now == "queued"
    assert act(ada, "abandon", claim.op_digest, seen(tenants[0])).state_now == "unknown"
    age_items(superuser, seconds=60)  # past the pause before the first automatic reconcile
    age_answers(superuser, seconds=3600)
    assert reconciler.schedule() == 1
    assert answer_waiting_run("did_not_happen") == "unknown"
    assert act(ada, "abandon", claim.op_digest, seen(tenants[0])).state_now == "failed_terminal"


def test_after_a_failover_a_queued_item_may_have_acted(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    digest = enqueue(tenants[0]).op_digest
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET enqueue_timeline = 0")
    assert act(ada, "abandon", digest, seen(tenants[0])).state_now == "unknown"
    assert act(ada, "reconcile", digest, seen(tenants[0])).outcome == "applied"
    answer_waiting_run("did_not_happen")
    with guard_off(superuser):  # past the settle time
        superuser.execute(
            "UPDATE work_item SET updated_at = updated_at - interval '2 minutes', enqueued_at = enqueued_at"
            " - interval '2 minutes'"
        )
    age_answers(superuser, seconds=120)
    assert act(ada, "verdict", digest, seen(tenants[0])).because == "second_person_needed"


def test_after_a_failover_an_older_answer_cannot_end_a_queued_item_as_failed(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    claim = parked(tenants[0], target="B")
    reconcile_with(ada, claim, "did_not_happen")
    act(ada, "redrive", claim.op_digest, seen(tenants[0]))
    fail_over(superuser)  # may have lost the claim that acted on this answer
    assert act(ada, "abandon", claim.op_digest, seen(tenants[0])).state_now == "unknown"


def test_an_operator_cannot_abandon_an_item_that_waits_for_approval(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type(approve_first_run=True)
    digest = enqueue(tenants[0]).op_digest
    assert act(ada, "abandon", digest, seen(tenants[0])).because == "first_run_waits"


def test_an_item_that_was_claimed_meanwhile_is_not_abandoned(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    digest = enqueue(tenants[0]).op_digest
    seen_item = seen(tenants[0])
    claim = claim_one()
    assert act(ada, "abandon", digest, seen_item).outcome == "changed"
    protocol.complete(claim, outcome_code="done")


@pytest.mark.parametrize("verb", ["redrive", "reconcile", "verdict", "revoke", None])
def test_the_guard_lets_no_other_action_end_a_queued_item(
    tenants: tuple[str, str], superuser: Any, verb: str | None
) -> None:
    add_job_type()
    enqueue(tenants[0])
    superuser.execute("GRANT UPDATE ON work_item TO fencewatch_actions")
    superuser.execute("CREATE POLICY broken_open ON work_item TO fencewatch_actions USING (true) WITH CHECK (true)")
    superuser.execute("SET ROLE fencewatch_actions")
    if verb:
        superuser.execute(
            "SELECT set_config('fencewatch.action', jsonb_build_object('verb', %s::text)::text, false)", [verb]
        )
    for state in ("failed_terminal", "unknown", "succeeded"):
        with pytest.raises(psycopg.Error, match="no arrow from queued"):
            superuser.execute("UPDATE work_item SET state = %s, fence = fence + 1", [state])


def test_the_guard_does_not_let_an_item_fail_that_may_have_acted(ada: Any, claim: Claim, superuser: Any) -> None:
    """Even a role with every right and an open policy is stopped by the guard."""
    reconcile_with(ada, claim, "did_not_happen")
    act(ada, "redrive", claim.op_digest, seen(claim.tenant_id))
    fail_over(superuser)
    superuser.execute("GRANT UPDATE ON work_item TO fencewatch_actions")
    superuser.execute("CREATE POLICY broken_open ON work_item TO fencewatch_actions USING (true) WITH CHECK (true)")
    superuser.execute("SET ROLE fencewatch_actions")
    superuser.execute("SELECT set_config('fencewatch.action', '{\"verb\": \"abandon\"}', false)")
    with pytest.raises(psycopg.Error, match="no arrow from queued"):
        superuser.execute("UPDATE work_item SET state = 'failed_terminal', fence = fence + 1")
