"""Revoke: it ends the claim that the page showed and no other, and writes one audit entry whatever the answer is."""

from typing import Any
from uuid import uuid4

import psycopg
import pytest
from django.db import transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.operations import actions
from fencewatch.workitems.operations.actions import ExpectedState
from fencewatch.workitems.operations.perform import perform_action
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from tests.factories.actions import WHY, act, act_on, reconcile_with, seen
from tests.factories.actions import audit_entries as entries_of
from tests.factories.items import add_job_type, claim_one, enqueue, fail_over, make_item, parked, row
from tests.factories.people import add_person
from tests.factories.second_person import decide, newest_request, send_request
from tests.fixtures.threads import AtOnce


@pytest.fixture
def claim(tenants: tuple[str, str]) -> Claim:
    add_job_type()
    enqueue(tenants[0])
    return claim_one()


def shown(fence: int, *, state: str = "claimed", reason: str = WHY) -> ExpectedState:
    return ExpectedState(state=state, fence=fence, reason=reason, token=uuid4())


def revoke(person: Any, claim: Claim, **overrides: Any) -> actions.ActionResult:
    return act(person, "revoke", claim.op_digest, shown(overrides.pop("fence", claim.fence), **overrides))


def entries(superuser: Any) -> list[tuple[Any, ...]]:
    return entries_of(superuser, "revoke")


def test_an_item_that_never_began_is_queued_again_under_a_new_fence(ada: Any, claim: Claim, superuser: Any) -> None:
    answer = revoke(ada, claim)
    assert (answer.outcome, answer.state_now, answer.because) == ("applied", "queued", None)
    assert (answer.fence_now or 0) > claim.fence
    for write in (protocol.begin, lambda c: protocol.complete(c, outcome_code="done"), protocol.release):
        with pytest.raises(OwnershipLost):
            write(claim)
    assert row(claim.tenant_id)["attempts"] == 1  # attempts are never reset
    assert entries(superuser) == [(ada.pk, "revoke", "applied", None, "claimed", "queued", WHY)]
    history = superuser.execute(
        "SELECT verb, state_before, state_after, worker FROM work_event ORDER BY event_id DESC LIMIT 1"
    )
    assert history.fetchone() == ("revoke", "claimed", "queued", claim.worker)
    assert claim_one().fence > (answer.fence_now or 0)


def test_an_item_that_began_becomes_unknown(ada: Any, claim: Claim) -> None:
    protocol.begin(claim)
    answer = revoke(ada, claim)
    assert (answer.outcome, answer.state_now) == ("applied", "unknown")
    assert row(claim.tenant_id)["outcome_code"] == "revoked"


def test_after_a_claim_that_began_the_next_one_reconciles_although_the_job_type_is_now_type_a(
    ada: Any, tenants: tuple[str, str]
) -> None:
    claim = parked(tenants[0])
    reconcile_with(ada, claim, "did_not_happen")
    act(ada, "redrive", claim.op_digest, seen(tenants[0]))
    cleared = claim_one()
    protocol.begin(cleared)
    add_job_type(target="A")  # a new version of the code, while a worker with the old one still acts
    assert revoke(ada, cleared).state_now == "queued"
    after = claim_one()
    assert (after.cleared, after.must_reconcile) == (False, True)


def test_a_claim_of_a_worker_that_does_not_stamp_becomes_unknown(
    ada: Any, tenants: tuple[str, str], foreign: Any
) -> None:
    add_job_type(foreign_claims=True)
    digest = enqueue(tenants[0]).op_digest
    foreign.execute(
        "UPDATE work_item SET state = 'claimed', fence = fence + 1, lease_owner = 'old', attempts = attempts + 1,"
        " lease_expires_at = clock_timestamp() + interval '60 seconds'"
    )
    answer = act(ada, "revoke", digest, shown(row(tenants[0])["fence"]))
    assert (answer.outcome, answer.state_now) == ("applied", "unknown")


def test_an_item_of_type_a_is_queued_again_and_its_worker_can_commit_nothing(
    ada: Any, tenants: tuple[str, str]
) -> None:
    add_job_type(target="A")
    enqueue(tenants[0])
    claim = claim_one()
    assert revoke(ada, claim).state_now == "queued"
    with pytest.raises(OwnershipLost), transaction.atomic(using="worker"):
        protocol.lock(claim)


@pytest.mark.parametrize("target", ["A", "B", "C", "D"])
def test_a_revoked_claim_that_never_began_does_not_use_up_the_attempts(
    ada: Any, tenants: tuple[str, str], target: str
) -> None:
    add_job_type(target=target, max_attempts=1, ceiling=1)
    enqueue(tenants[0])
    for _ in range(3):
        assert revoke(ada, claim_one()).state_now == "queued"
    protocol.complete(claim_one(), outcome_code="done")


def test_a_repeated_request_and_a_stale_page_change_nothing_more(ada: Any, claim: Claim, superuser: Any) -> None:
    first = revoke(ada, claim)
    second = revoke(ada, claim)
    assert (second.outcome, second.because) == ("changed", "changed_meanwhile")
    assert (second.state_now, second.fence_now) == (first.state_now, first.fence_now)
    taken = claim_one()  # another worker has claimed the item
    assert revoke(ada, claim).outcome == "changed"
    assert row(claim.tenant_id)["fence"] == taken.fence
    assert [entry[2] for entry in entries(superuser)] == ["applied", "changed", "changed"]


def test_simultaneous_revokes_are_applied_once(ada: Any, claim: Claim, superuser: Any, at_once: AtOnce) -> None:
    answers = at_once(*[lambda: revoke(ada, claim)] * 4, using="default")
    assert sorted(answer.outcome for answer in answers) == ["applied", "changed", "changed", "changed"]
    assert len(entries(superuser)) == 4


def test_another_tenants_item_is_answered_like_a_missing_one(
    claim: Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    ben = add_person("ben", tenants[1])
    foreign = revoke(ben, claim)
    absent = act(ben, "revoke", b"\0" * 32, shown(claim.fence))
    assert (
        foreign
        == absent
        == actions.ActionResult(outcome="refused", because="no_such_item", state_now=None, fence_now=None)
    )
    assert row(claim.tenant_id)["fence"] == claim.fence
    assert [entry[:4] for entry in entries(superuser)] == [(ben.pk, "revoke", "refused", "no_such_item")] * 2


@pytest.mark.parametrize("role", ["viewer", "approver", "auditor"])
def test_a_role_without_the_right_cannot_revoke(
    claim: Claim, tenants: tuple[str, str], superuser: Any, role: str
) -> None:
    assert revoke(add_person("cyd", tenants[0], role=role), claim).because == "not_permitted"
    assert row(claim.tenant_id)["fence"] == claim.fence


@pytest.mark.parametrize(
    ("reason", "because"), [("", "reason_missing"), (" \n", "reason_missing"), ("x" * 2001, "reason_missing"),
                            ("about OP-1-canary again", "reason_names_the_item")]
)  # fmt: skip
def test_a_reason_is_required_and_cannot_name_the_item(
    ada: Any, tenants: tuple[str, str], superuser: Any, reason: str, because: str
) -> None:
    add_job_type()
    enqueue(tenants[0], "op-1-canary")
    claim = claim_one()
    assert revoke(ada, claim, reason=reason).because == because
    assert row(tenants[0], "op-1-canary")["fence"] == claim.fence
    assert superuser.execute("SELECT count(*) FROM audit_text WHERE reason <> ''").fetchone() == (0,)


@pytest.mark.parametrize("state", [state for state in State if state is not State.CLAIMED])
def test_only_a_claimed_item_can_be_revoked(ada: Any, tenants: tuple[str, str], state: State) -> None:
    add_job_type()
    claim = make_item(state, tenants[0])
    before = row(tenants[0])
    assert revoke(ada, claim, state=str(state), fence=before["fence"]).because == "not_claimed"
    assert row(tenants[0]) == before


def test_a_revoke_of_a_locked_item_is_busy(ada: Any, claim: Claim, superuser: Any) -> None:
    with transaction.atomic(using="worker"):
        protocol.lock(claim)
        assert revoke(ada, claim).outcome == "busy"
    assert [entry[2:4] for entry in entries(superuser)] == [("busy", "locked")]
    assert revoke(ada, claim).outcome == "applied"


def test_without_a_signed_context_nothing_can_be_revoked(claim: Claim, superuser: Any) -> None:
    answer = perform_action("revoke", claim.op_digest, shown(claim.fence))
    assert answer.because == "no_such_item"
    assert entries(superuser)[0][0] is None


@pytest.mark.parametrize("target", ["queued", "claimed", "succeeded", "failed_terminal"])
def test_the_guard_stops_the_role_of_operator_actions_from_changing_an_unknown_item(
    tenants: tuple[str, str], superuser: Any, target: str
) -> None:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0])
    superuser.execute("GRANT UPDATE ON work_item TO fencewatch_actions")
    superuser.execute("CREATE POLICY broken_open ON work_item TO fencewatch_actions USING (true) WITH CHECK (true)")
    superuser.execute("SET ROLE fencewatch_actions")
    superuser.execute("SELECT set_config('fencewatch.action', '{\"verb\": \"redrive\"}', false)")
    with pytest.raises(psycopg.Error, match=r"no arrow|only a claim|a claim takes"):
        superuser.execute("UPDATE work_item SET state = %s, fence = fence + 1", [target])


def test_the_guard_refuses_a_change_that_names_no_action(claim: Claim, superuser: Any) -> None:
    superuser.execute("CREATE POLICY broken_open ON work_item TO fencewatch_actions USING (true) WITH CHECK (true)")
    superuser.execute("SET ROLE fencewatch_actions")
    with pytest.raises(psycopg.Error, match="no arrow from claimed to unknown by this verb"):
        superuser.execute("UPDATE work_item SET state = 'unknown', fence = fence + 1")


def test_an_effect_from_the_time_as_type_d_is_not_looked_up_by_key(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type(system="C payments.example", settle_seconds=0)
    enqueue(tenants[0])
    add_job_type(target="D", max_attempts=1, system="D payments.example", settle_seconds=0)
    claim = claim_one()
    protocol.heartbeat(claim, progress=1)  # the handler has started
    assert act(ada, "revoke", claim.op_digest, seen(tenants[0])).state_now == "unknown"
    add_job_type(system="C payments.example", settle_seconds=0)
    assert act(ada, "reconcile", claim.op_digest, seen(tenants[0])).because == "system_changed"


@pytest.mark.parametrize("failed_over", [False, True])
def test_a_clearance_by_two_persons_survives_an_early_revoke_but_no_failover(
    ada: Any, tenants: tuple[str, str], superuser: Any, failed_over: bool
) -> None:
    add_job_type(target="D", max_attempts=1, settle_seconds=0)
    enqueue(tenants[0])
    claim = claim_one()
    protocol.begin(claim)
    protocol.park(claim, outcome_code="timeout")
    act(ada, "verdict", claim.op_digest, seen(tenants[0]), verdict="did_not_happen")
    assert send_request(ada, "redrive", claim.op_digest, seen(tenants[0])).outcome == "applied"
    assert decide(add_person("bea", tenants[0]), newest_request(superuser)).outcome == "applied"
    again = claim_one()
    assert (again.cleared, again.must_reconcile) == (True, False)
    if failed_over:  # a later claim, which acted, may have been lost
        fail_over(superuser)
    assert act(ada, "revoke", again.op_digest, seen(tenants[0])).state_now == "queued"
    last = claim_one()
    assert (last.cleared, last.must_reconcile) == (not failed_over, failed_over)


def test_a_harmless_job_is_queued_again_although_it_has_begun(ada, tenants):
    add_job_type(target="E")
    protocol.begin(claim := make_item(State.CLAIMED, tenants[0]))
    assert act_on(ada, "revoke", claim).state_now == "queued"
