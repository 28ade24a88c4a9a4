"""
What people may do about an item depends on that item alone. Each case differs in one thing from one that is allowed.
"""

from typing import Any

import psycopg
import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_to_team
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from tests.factories.actions import act, act_on, age_answers, age_items, audit_entries, reconcile_with, seen
from tests.factories.items import (
    JOB_TYPE,
    add_job_type,
    claim_one,
    enqueue,
    fail_over,
    guard_off,
    make_item,
    parked,
    row,
)
from tests.factories.people import add_person
from tests.fixtures.threads import start_until_it_waits


def take_run() -> None:
    with connections["reconciler"].cursor() as cursor:
        cursor.execute("SELECT run_id FROM fencewatch.take_run(%s, 'host/9/rec')", [[JOB_TYPE]])
        assert cursor.fetchone() is not None


def refusal(superuser: Any, verb: str, digest: bytes) -> str | None:
    return superuser.execute("SELECT fencewatch.refusal(%s, %s)", [verb, digest]).fetchone()[0]  # type: ignore[no-any-return]


def test_the_rule_refuses_unknown_actions_and_items(ada: Any, claim: Claim, superuser: Any) -> None:
    reconcile_with(ada, claim, "did_not_happen")
    refusals = {verb: refusal(superuser, verb, claim.op_digest) for verb in ("redrive", "reveal", "bury")}
    assert refusals == {"redrive": None, "reveal": None, "bury": "no_such_verb"}
    assert refusal(superuser, "revoke", b"\0" * 32) == "no_such_item"


# -- other items ------------------------------------------------------------------------------------------------------


def test_reconciles_of_other_items_do_not_count_for_this_one(claim: Claim, tenants: tuple[str, str]) -> None:
    eve = add_person("eve", None)
    others = [make_item(State.UNKNOWN, tenants[0], "op-2"), make_item(State.UNKNOWN, tenants[1])]
    never_asked = make_item(State.UNKNOWN, tenants[0], "op-3")
    reconcile_with(eve, claim, "cannot_tell")
    for other in others:
        reconcile_with(eve, other, "did_not_happen")
    assert len({row(asked.tenant_id, asked.operation_id)["fence"] for asked in (claim, *others)}) == 1
    assert act_on(eve, "redrive", claim).because == "no_fresh_answer"
    assert act_on(eve, "verdict", never_asked).because == "ask_first"
    reconcile_with(eve, claim, "did_not_happen")
    for other in others:
        assert act_on(eve, "reconcile", other).outcome == "applied"
        take_run()
    assert len({row(asked.tenant_id, asked.operation_id)["fence"] for asked in (claim, *others)}) == 1
    assert act_on(eve, "redrive", claim).outcome == "applied"


def test_a_queued_item_fails_at_its_end_only_if_no_claim_of_it_may_have_acted(
    ada: Any, claim: Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    reconcile_with(ada, claim, "did_not_happen")
    assert act_on(ada, "redrive", claim).outcome == "applied"
    enqueue(tenants[0], "op-2")
    ends = superuser.execute("SELECT fencewatch.ended_to(op_digest) FROM work_item ORDER BY operation_id").fetchall()
    assert ends == [("unknown",), ("failed_terminal",)]


def test_an_abandoned_item_of_type_b_has_failed_if_its_store_denied_the_effect(
    ada: Any, tenants: tuple[str, str]
) -> None:
    claim = parked(tenants[0], target="B")
    reconcile_with(ada, claim, "did_not_happen")
    assert act_on(ada, "redrive", claim).outcome == "applied"
    assert act_on(ada, "abandon", claim).state_now == "failed_terminal"


def test_the_systems_answer_about_another_item_does_not_clear_an_attempt(
    ada: Any, claim: Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    other = make_item(State.UNKNOWN, tenants[0], "op-2")
    reconcile_with(ada, claim, "cannot_tell")
    assert act_on(ada, "verdict", claim, verdict="did_not_happen").outcome == "applied"
    assert superuser.execute("SELECT count(*) FROM reconcile_run WHERE by_person").fetchone() == (1,)
    for _ in range(2):
        reconcile_with(ada, other, "did_not_happen")
    assert row(tenants[0])["fence"] == row(tenants[0], "op-2")["fence"]
    assert act_on(ada, "redrive", claim).outcome == "applied"
    assert not claim_one().cleared


def test_a_replaced_item_is_not_redriven_but_abandoned(
    ada: Any, claim: Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    other = make_item(State.UNKNOWN, tenants[0], "op-2")
    for unknown in (claim, other):
        reconcile_with(ada, unknown, "did_not_happen")
    superuser.execute(
        "INSERT INTO replacement (replaced_digest, new_digest, tenant_digest, by_person)"
        " SELECT op_digest, %s, tenant_digest, %s FROM work_item WHERE op_digest = %s",
        [b"\1" * 32, ada.pk, claim.op_digest],
    )
    assert act_on(ada, "redrive", claim).because == "replaced_already"
    assert act_on(ada, "abandon", claim).outcome == "applied"
    assert act_on(ada, "redrive", other).outcome == "applied"


def test_operators_need_no_team(ada: Any, claim: Claim) -> None:
    add_to_team(user_id=add_person("tom").pk, team="checkout")
    assert act_on(ada, "reconcile", claim).outcome == "applied"


def test_a_reason_may_contain_another_tenants_operation_id(ada: Any, claim: Claim, tenants: tuple[str, str]) -> None:
    enqueue(tenants[1], "op-of-the-south")
    seen_item = seen(tenants[0], reason="not op-of-the-south")
    assert act(ada, "reconcile", claim.op_digest, seen_item).outcome == "applied"


def test_an_operation_id_of_few_letters_may_occur_in_a_reason(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    claim = make_item(State.UNKNOWN, tenants[0], "the")
    seen_item = seen(tenants[0], "the", reason="the host is gone")
    assert act(ada, "reconcile", claim.op_digest, seen_item).outcome == "applied"


# -- runs and answers of the item itself ------------------------------------------------------------------------------


def test_a_waiting_run_blocks_every_action_except_a_verdict(ada: Any, claim: Claim) -> None:
    reconcile_with(ada, claim, "did_not_happen")
    assert act_on(ada, "reconcile", claim).outcome == "applied"
    for verb in ("reconcile", "redrive", "abandon"):
        assert act_on(ada, verb, claim).because == "reconcile_runs"


def test_a_verdict_ends_the_waiting_run(ada: Any, claim: Claim) -> None:
    assert act_on(ada, "reconcile", claim).outcome == "applied"
    assert act_on(ada, "verdict", claim, verdict="did_not_happen", outcome_code="two words").outcome == "applied"
    assert act_on(ada, "abandon", claim).outcome == "applied"


def test_each_claim_needs_a_new_reconcile_before_a_verdict(ada: Any, claim: Claim) -> None:
    reconcile_with(ada, claim, "did_not_happen")
    assert act_on(ada, "redrive", claim).outcome == "applied"
    protocol.park(claim_one(), outcome_code="timeout")
    assert act_on(ada, "verdict", claim).because == "ask_first"


def test_an_item_of_a_removed_job_type_can_only_be_judged_and_abandoned(ada: Any, claim: Claim, superuser: Any) -> None:
    superuser.execute("DELETE FROM job_type")
    age_items(superuser, seconds=61)
    assert act_on(ada, "reconcile", claim).because == "unregistered"
    assert act_on(ada, "verdict", claim, verdict="did_not_happen").outcome == "applied"
    assert act_on(ada, "redrive", claim).because == "unregistered"
    assert act_on(ada, "abandon", claim).outcome == "applied"


def test_only_the_systems_own_answer_under_the_items_fence_lets_it_succeed(
    ada: Any, claim: Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    reconcile_with(ada, claim, "cannot_tell")
    other = make_item(State.UNKNOWN, tenants[0], "op-2")
    fence = row(tenants[0])["fence"]

    def may(
        verb: str = "reconcile", state: str = "succeeded", *, digest: bytes = claim.op_digest, at: int = fence
    ) -> bool:
        found = superuser.execute("SELECT fencewatch.verb_may(%s, %s, %s, %s)", [verb, state, digest, at])
        return found.fetchone()[0]  # type: ignore[no-any-return]

    assert not may()
    assert not may("abandon", "failed_terminal")
    superuser.execute("UPDATE reconcile_run SET verdict = 'did_not_happen'")
    assert not may(state="failed_terminal"), "only a refusal for good has an outcome code"
    superuser.execute("UPDATE reconcile_run SET outcome_code = 'code'")
    assert (may(), may(state="failed_terminal")) == (False, True)
    superuser.execute("UPDATE reconcile_run SET verdict = 'happened'")
    assert (may(), may(state="failed_terminal")) == (True, False)
    assert not may(at=fence - 1)
    assert not may(digest=other.op_digest)
    for change in ("by_person = true", "fence = fence - 1", "item_id = item_id + 1000"):
        with superuser.transaction(force_rollback=True):
            superuser.execute(f"UPDATE reconcile_run SET {change}")
            assert not may(), change


# -- the settle time --------------------------------------------------------------------------------------------------


def test_the_settle_time_includes_the_lease_that_a_revoke_ended(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(settle_seconds=10, lease=120)
    enqueue(tenants[0])
    claim = claim_one()
    protocol.begin(claim)
    assert act_on(ada, "revoke", claim).state_now == "unknown"
    reconcile_with(ada, claim, "cannot_tell")
    age_items(superuser, seconds=60)
    assert act_on(ada, "verdict", claim).because == "not_settled"


def test_after_a_failover_the_settle_time_starts_at_this_items_first_reconcile(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    claim = parked(tenants[0], settle_seconds=60)
    other = make_item(State.UNKNOWN, tenants[0], "op-2")
    age_items(superuser, seconds=600)
    reconcile_with(ada, claim, "did_not_happen")  # before the failover
    fail_over(superuser)
    reconcile_with(ada, other, "did_not_happen")
    age_answers(superuser, seconds=300)
    reconcile_with(ada, claim, "did_not_happen")
    assert act_on(ada, "abandon", claim).because == "looked_before_settled"


def test_after_a_restore_an_answer_from_before_the_last_claim_does_not_start_the_settle_time(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    """The restored server may be on the timeline of that answer again, but the claim was made on another one."""
    claim = parked(tenants[0], settle_seconds=60)
    reconcile_with(ada, claim, "did_not_happen")
    age_answers(superuser, seconds=600)
    age_items(superuser, seconds=300)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET stamping_fence = stamping_fence + (2::bigint << 32)")
    reconcile_with(ada, claim, "did_not_happen")
    assert act_on(ada, "abandon", claim).because == "looked_before_settled"


def test_after_a_failover_a_person_may_correct_a_verdict_at_once(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    claim = parked(tenants[0], target="D", max_attempts=1, settle_seconds=60)
    age_items(superuser, seconds=120)
    fail_over(superuser)
    for verdict in ("cannot_tell", "did_not_happen"):
        assert act_on(ada, "verdict", claim, verdict=verdict).outcome == "applied"


def test_the_key_window_counts_only_for_type_c(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    claim = parked(tenants[0], target="B", key_window_seconds=100)
    age_items(superuser, seconds=200)
    reconcile_with(ada, claim, "did_not_happen")
    assert act_on(ada, "redrive", claim).outcome == "applied"


# -- at the same moment, or past the functions ------------------------------------------------------------------------


def test_a_verdict_on_a_locked_item_is_busy(ada: Any, claim: Claim, superuser: Any) -> None:
    reconcile_with(ada, claim, "cannot_tell")
    superuser.execute("ALTER FUNCTION fencewatch.act SET lock_timeout = '20ms'")
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item FOR UPDATE")
        answer = act_on(ada, "verdict", claim)
    assert (answer.outcome, answer.because) == ("busy", "locked")
    assert [entry[2:4] for entry in audit_entries(superuser, "verdict")] == [("busy", "locked")]


def test_a_form_token_cannot_be_written_for_another_person(ada: Any, superuser: Any) -> None:
    superuser.execute("SET ROLE fencewatch_actions")
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="row-level security"):
        superuser.execute(
            "INSERT INTO action_token (token, user_id, verb, input_hash) VALUES (gen_random_uuid(), %s, 'revoke', '')",
            [ada.pk],
        )


@pytest.mark.parametrize(
    ("target", "start"),
    [("C", "effect_fence = fence, effect_at = clock_timestamp()"), ("D", "waiting_in_worker = false")],
)
def test_an_item_whose_handler_starts_during_a_revoke_is_not_queued_again(
    ada: Any, tenants: tuple[str, str], superuser: Any, target: str, start: str
) -> None:
    add_job_type(target=target, **({"max_attempts": 1} if target == "D" else {}))
    enqueue(tenants[0])
    claim = claim_one()
    seen_item = seen(tenants[0])
    with superuser.transaction():
        superuser.execute(f"UPDATE work_item SET {start}")
        revoke = start_until_it_waits(lambda: act(ada, "revoke", claim.op_digest, seen_item), superuser)
    assert (revoke.result().outcome, revoke.result().state_now) == ("changed", "claimed")
    assert act_on(ada, "revoke", claim).state_now == "unknown"
