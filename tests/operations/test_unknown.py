"""Redrive, abandon and a person's verdict: which answer an unknown item needs for each of them."""

from typing import Any

import psycopg
import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from tests.factories.actions import EVIDENCE, act, age_answers, age_items, audit_entries, reconcile_with, seen
from tests.factories.items import (
    HASH,
    add_job_type,
    claim_one,
    enqueue,
    fail_over,
    let_leases_run_out,
    make_item,
    parked,
    row,
)

# -- redrive ----------------------------------------------------------------------------------------------------------


def test_a_redrive_needs_a_fresh_answer_and_keeps_identity_payload_and_attempts(
    ada: Any, claim: Claim, superuser: Any
) -> None:
    before = row(claim.tenant_id)
    assert act(ada, "redrive", claim.op_digest, seen(claim.tenant_id)).because == "no_fresh_answer"
    assert row(claim.tenant_id) == before
    assert reconcile_with(ada, claim, "did_not_happen") == "unknown"
    answer = act(ada, "redrive", claim.op_digest, seen(claim.tenant_id))
    assert (answer.outcome, answer.state_now) == ("applied", "queued")
    after = row(claim.tenant_id)
    kept = ("tenant_id", "operation_id", "payload_hash", "payload_ref", "job_type", "enqueued_at", "attempts",
            "op_digest", "first_effect_at", "effect_fence", "effect_at")  # fmt: skip
    assert {name: after[name] for name in kept} == {name: before[name] for name in kept}
    assert after["fence"] > before["fence"] + 1
    assert after["cleared_for_attempt"] == before["attempts"] + 1
    assert after["max_attempts"] == max(before["max_attempts"], before["attempts"] + 1)
    again = claim_one()
    assert (again.cleared, again.must_reconcile) == (True, False)  # the next claim acts without asking the system again
    assert [entry[2:6] for entry in audit_entries(superuser, "redrive")] == [
        ("refused", "no_fresh_answer", "unknown", None),
        ("applied", None, "unknown", "queued"),
    ]


@pytest.mark.parametrize("verdict", ["happened", "cannot_tell"])
def test_an_item_cannot_be_redriven_after_any_other_answer(ada: Any, claim: Claim, verdict: str) -> None:
    reconcile_with(ada, claim, verdict)
    answer = act(ada, "redrive", claim.op_digest, seen(claim.tenant_id))
    assert answer.because == ("ended" if verdict == "happened" else "no_fresh_answer")


def test_an_old_answer_does_not_count(ada: Any, claim: Claim, superuser: Any) -> None:
    reconcile_with(ada, claim, "did_not_happen")
    age_answers(superuser, seconds=301)
    for verb in ("redrive", "abandon"):
        assert act(ada, verb, claim.op_digest, seen(claim.tenant_id)).because == "no_fresh_answer"


def test_an_answer_from_before_another_claim_does_not_count(ada: Any, claim: Claim) -> None:
    reconcile_with(ada, claim, "did_not_happen")
    act(ada, "redrive", claim.op_digest, seen(claim.tenant_id))
    again = claim_one()
    protocol.begin(again)
    protocol.park(again, outcome_code="timeout")
    assert act(ada, "redrive", claim.op_digest, seen(claim.tenant_id)).because == "no_fresh_answer"


@pytest.mark.parametrize("target", ["C", "D"])
@pytest.mark.parametrize("verb", ["redrive", "abandon"])
def test_an_answer_from_before_a_failover_does_not_count(
    ada: Any, tenants: tuple[str, str], superuser: Any, target: str, verb: str
) -> None:
    """The failover may have lost a redrive that used this answer, and the claim that acted after it."""
    claim = parked(tenants[0], target=target, max_attempts=1, ceiling=3)

    def answer() -> None:
        if target == "C":
            reconcile_with(ada, claim, "did_not_happen")
        else:
            act(ada, "verdict", claim.op_digest, seen(tenants[0]), verdict="did_not_happen")

    answer()
    fail_over(superuser)
    before = row(tenants[0])
    refused = act(ada, verb, claim.op_digest, seen(tenants[0]))
    assert refused.because == ("no_fresh_answer" if target == "C" else "no_fresh_verdict")
    assert row(tenants[0]) == before
    answer()
    again = act(ada, verb, claim.op_digest, seen(tenants[0]))
    assert again.because == ("second_person_needed" if (target, verb) == ("D", "redrive") else None)


@pytest.mark.parametrize("verb", ["redrive", "abandon"])
def test_a_systems_answer_does_not_count_after_the_job_type_moved_to_another_system(
    ada: Any, tenants: tuple[str, str], verb: str
) -> None:
    """A call to the old system may still arrive, and the new one does not know its key."""
    claim = parked(tenants[0], system="C payments.example")
    reconcile_with(ada, claim, "did_not_happen")
    add_job_type(system="C other.example", settle_seconds=0)
    assert act(ada, verb, claim.op_digest, seen(claim.tenant_id)).because == "no_fresh_verdict"


@pytest.mark.parametrize("waiting", [False, True])
def test_a_redriven_item_reconciles_first_if_its_job_type_moved_to_another_system(
    ada: Any, tenants: tuple[str, str], superuser: Any, waiting: bool
) -> None:
    claim = parked(tenants[0], system="C payments.example")
    reconcile_with(ada, claim, "did_not_happen")
    assert act(ada, "redrive", claim.op_digest, seen(claim.tenant_id)).outcome == "applied"
    if waiting:  # claimed in a batch, but its turn never comes
        protocol.claim(job_type=claim.job_type, worker="host/2/bbbb", limit=2)
    add_job_type(system="C other.example", settle_seconds=0)
    let_leases_run_out(superuser)
    again = claim_one()
    assert (again.cleared, again.must_reconcile) == (False, True)


def test_a_redrive_stops_at_the_ceiling_and_before_the_key_is_forgotten(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    claim = parked(tenants[0], max_attempts=1, ceiling=1)
    reconcile_with(ada, claim, "did_not_happen")
    assert act(ada, "redrive", claim.op_digest, seen(tenants[0])).because == "ceiling_reached"
    add_job_type(settle_seconds=0, key_window_seconds=100, lease=60)
    age_items(superuser, seconds=41)  # a call within its lease could come after the window
    assert act(ada, "redrive", claim.op_digest, seen(tenants[0])).because == "key_window_over"
    age_items(superuser, seconds=-10)
    assert act(ada, "redrive", claim.op_digest, seen(tenants[0])).outcome == "applied"


def test_one_person_cannot_redrive_type_d(ada: Any, tenants: tuple[str, str]) -> None:
    claim = parked(tenants[0], target="D", max_attempts=1, ceiling=3)
    answer = act(ada, "verdict", claim.op_digest, seen(tenants[0]), verdict="did_not_happen")
    assert (answer.outcome, answer.state_now) == ("applied", "unknown")
    assert act(ada, "redrive", claim.op_digest, seen(tenants[0])).because == "second_person_needed"
    assert act(ada, "abandon", claim.op_digest, seen(tenants[0])).state_now == "failed_terminal"


@pytest.mark.parametrize("role", ["fencewatch_actions", "fencewatch_reconciling"])
@pytest.mark.parametrize("verb", ["redrive", "reconcile", "verdict", "abandon", "revoke", None])
def test_the_guard_refuses_every_redrive_without_an_answer(
    claim: Claim, superuser: Any, role: str, verb: str | None
) -> None:
    """Even a role with every right and an open policy is stopped by the guard."""
    superuser.execute(f"GRANT SELECT, UPDATE ON work_item TO {role}")
    superuser.execute(f"CREATE POLICY broken_open ON work_item TO {role} USING (true) WITH CHECK (true)")
    superuser.execute(f"SET ROLE {role}")
    if verb is not None:
        superuser.execute(
            "SELECT set_config('fencewatch.action', jsonb_build_object('verb', %s::text)::text, false)", [verb]
        )
    for fence in ("fence + 1", "fence"):
        with pytest.raises(psycopg.Error, match="no arrow from unknown"):
            superuser.execute(f"UPDATE work_item SET state = 'queued', fence = {fence}")


# -- abandon ----------------------------------------------------------------------------------------------------------


def test_after_abandon_no_other_action_is_possible(ada: Any, claim: Claim) -> None:
    reconcile_with(ada, claim, "did_not_happen")
    assert act(ada, "abandon", claim.op_digest, seen(claim.tenant_id)).state_now == "failed_terminal"
    assert row(claim.tenant_id)["outcome_code"] == "abandoned"
    for verb in ("redrive", "reconcile", "verdict", "abandon"):
        assert act(ada, verb, claim.op_digest, seen(claim.tenant_id)).because == "ended"


def test_type_c_is_abandoned_only_after_an_answer_from_after_the_settle_time(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    """Within the settle time an earlier call may still arrive and act. Then "failed" would be wrong."""
    claim = parked(tenants[0], settle_seconds=60)
    reconcile_with(ada, claim, "did_not_happen")
    assert act(ada, "abandon", claim.op_digest, seen(tenants[0])).because == "looked_before_settled"
    age_items(superuser, seconds=61)
    assert act(ada, "abandon", claim.op_digest, seen(tenants[0])).outcome == "applied"


def test_after_a_failover_the_settle_time_starts_again(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    claim = parked(tenants[0], settle_seconds=60)
    age_items(superuser, seconds=120)
    fail_over(superuser)
    reconcile_with(ada, claim, "did_not_happen")
    assert act(ada, "abandon", claim.op_digest, seen(claim.tenant_id)).because == "looked_before_settled"
    age_items(superuser, seconds=120)
    age_answers(superuser, seconds=120)
    reconcile_with(ada, claim, "did_not_happen")  # asked again when no call can be on its way any more
    assert act(ada, "abandon", claim.op_digest, seen(claim.tenant_id)).outcome == "applied"


def test_type_b_can_be_abandoned_at_once_because_its_store_refuses_late_writes(
    ada: Any, tenants: tuple[str, str]
) -> None:
    claim = parked(tenants[0], target="B", settle_seconds=3600)
    reconcile_with(ada, claim, "did_not_happen")
    assert act(ada, "abandon", claim.op_digest, seen(tenants[0])).outcome == "applied"


# -- a person's verdict -----------------------------------------------------------------------------------------------


def test_a_person_may_give_a_verdict_if_no_system_can_be_asked(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    claim = parked(tenants[0], target="D", max_attempts=1)
    answer = act(ada, "verdict", claim.op_digest, seen(tenants[0]), verdict="happened", outcome_code="delivered")
    assert (answer.outcome, answer.state_now) == ("applied", "succeeded")
    assert row(tenants[0])["outcome_code"] == "delivered"
    entry = superuser.execute(
        "SELECT t.evidence, e.subject FROM audit_entry e JOIN audit_text t USING (entry_id) WHERE e.verb = 'verdict'"
    ).fetchone()
    assert entry == (EVIDENCE, {"verdict": "happened"})
    detail = superuser.execute("SELECT detail FROM work_event ORDER BY event_id DESC LIMIT 1").fetchone()[0]
    assert detail == {"by": ada.pk, "verdict": "happened"}


def test_the_verdict_cannot_tell_keeps_the_items_age(ada: Any, tenants: tuple[str, str]) -> None:
    claim = parked(tenants[0], target="D", max_attempts=1)
    before = row(tenants[0])
    answer = act(ada, "verdict", claim.op_digest, seen(tenants[0]), verdict="cannot_tell")
    assert (answer.outcome, answer.state_now) == ("applied", "unknown")
    after = row(tenants[0])
    assert (after["updated_at"], after["outcome_code"]) == (before["updated_at"], "timeout")
    assert after["fence"] > before["fence"]


def test_if_a_system_can_be_asked_a_verdict_needs_a_reconcile_first(ada: Any, claim: Claim) -> None:
    assert act(ada, "verdict", claim.op_digest, seen(claim.tenant_id)).because == "ask_first"
    reconcile_with(ada, claim, "cannot_tell")
    assert act(ada, "verdict", claim.op_digest, seen(claim.tenant_id), verdict="did_not_happen").outcome == "applied"
    assert act(ada, "redrive", claim.op_digest, seen(claim.tenant_id)).outcome == "applied"
    again = claim_one()
    # Only an answer of the system itself clears an attempt.
    assert (again.cleared, again.must_reconcile) == (False, True)


def test_a_verdict_is_possible_only_after_the_settle_time(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    claim = parked(tenants[0], target="D", max_attempts=1, settle_seconds=60)
    assert act(ada, "verdict", claim.op_digest, seen(tenants[0])).because == "not_settled"
    age_items(superuser, seconds=61)
    assert act(ada, "verdict", claim.op_digest, seen(tenants[0])).outcome == "applied"


def test_after_a_revoke_the_settle_time_starts_at_the_original_end_of_the_lease(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(target="D", max_attempts=1, ceiling=1, lease=120, settle_seconds=10)
    enqueue(tenants[0])
    claim = claim_one()
    protocol.begin(claim)
    assert act(ada, "revoke", claim.op_digest, seen(tenants[0])).state_now == "unknown"
    age_items(superuser, seconds=60)
    assert act(ada, "verdict", claim.op_digest, seen(tenants[0])).because == "not_settled"
    superuser.execute("ALTER TABLE work_event DISABLE TRIGGER USER")
    superuser.execute(
        "UPDATE work_event SET detail = detail || jsonb_build_object('lease_until', clock_timestamp() -"
        " interval '11 seconds')"
        " WHERE verb = 'revoke'"
    )
    assert act(ada, "verdict", claim.op_digest, seen(tenants[0])).outcome == "applied"


@pytest.mark.parametrize(
    ("inputs", "because"),
    [
        ({"evidence": " "}, "evidence_missing"),
        ({"evidence": "x" * 8001}, "evidence_missing"),
        ({"evidence": "found op-1-canary there"}, "evidence_names_the_item"),
        ({"verdict": "cannot_tell", "evidence": "found op-1-canary there"}, "evidence_names_the_item"),
        ({"verdict": "perhaps"}, "no_such_verdict"),
        ({"outcome_code": "two words"}, "outcome_code_unfit"),
    ],
)
def test_a_verdict_needs_valid_evidence_and_outcome(
    ada: Any, tenants: tuple[str, str], superuser: Any, inputs: dict[str, str], because: str
) -> None:
    add_job_type(target="D", max_attempts=1, settle_seconds=0)
    claim = make_item(State.UNKNOWN, tenants[0], "op-1-canary")
    before = row(tenants[0], "op-1-canary")
    assert act(ada, "verdict", claim.op_digest, seen(tenants[0], "op-1-canary"), **inputs).because == because
    assert row(tenants[0], "op-1-canary") == before
    assert superuser.execute("SELECT count(*) FROM audit_text WHERE evidence LIKE '%canary%'").fetchone() == (0,)


def test_a_late_worker_cannot_change_an_ended_item(ada: Any, claim: Claim) -> None:
    reconcile_with(ada, claim, "happened")
    after = row(claim.tenant_id)
    with pytest.raises(OwnershipLost):
        protocol.complete(claim, outcome_code="late")
    assert row(claim.tenant_id) == after
    assert (
        protocol.enqueue(
            tenant_id=claim.tenant_id, operation_id="op-1", payload_hash=HASH, payload_ref="ref", job_type="test.job"
        ).outcome
        == "replay"
    )


@pytest.mark.parametrize(("failed_over", "state"), [(False, "failed_terminal"), (True, "unknown")])
def test_a_cleared_claim_of_type_b_that_never_began_leads_to_failed_only_without_a_failover(
    ada: Any, tenants: tuple[str, str], superuser: Any, failed_over: bool, state: str
) -> None:
    claim = parked(tenants[0], target="B", max_attempts=1)
    reconcile_with(ada, claim, "did_not_happen")
    assert act(ada, "redrive", claim.op_digest, seen(claim.tenant_id)).outcome == "applied"
    assert claim_one().cleared
    if failed_over:
        fail_over(superuser)
    let_leases_run_out(superuser)
    protocol.sweep()
    assert row(tenants[0])["state"] == state


def test_a_claim_from_before_a_failover_cannot_end_its_item_as_failed(tenants: tuple[str, str], superuser: Any) -> None:
    """The failover may have lost a later claim that acted."""
    add_job_type()
    enqueue(tenants[0])
    claim = claim_one()
    fail_over(superuser)
    claim = claim._replace(fence=row(tenants[0])["fence"])
    with pytest.raises(OwnershipLost):
        protocol.fail(claim, outcome_code="refused")
    protocol.complete(claim, outcome_code="paid")  # what it did itself is certain
