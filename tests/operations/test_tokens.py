"""The token of a form: a repeated press gets the first answer, and the same token with other input is refused."""

from dataclasses import replace
from typing import Any
from uuid import uuid4

import pytest
from django.db import connections, transaction

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.models import ActionToken
from fencewatch.workitems.operations import actions
from fencewatch.workitems.operations.actions import ExpectedState
from fencewatch.workitems.operations.perform import perform_action
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from tests.factories.actions import EVIDENCE, act, audit_entries, reconcile_with, seen
from tests.factories.items import add_job_type, claim_one, enqueue, make_item, row
from tests.factories.people import add_person
from tests.fixtures.threads import AtOnce


@pytest.fixture
def claim(tenants: tuple[str, str]) -> Claim:
    add_job_type(settle_seconds=0)
    enqueue(tenants[0])
    return claim_one()


def test_a_repeated_action_request_gets_the_first_answer_although_the_item_has_changed(
    ada: Any, claim: Claim, superuser: Any
) -> None:
    seen_item = seen(claim.tenant_id)
    first = act(ada, "revoke", claim.op_digest, seen_item)
    again = claim_one()
    second = act(ada, "revoke", claim.op_digest, seen_item)
    assert (second.outcome, second.state_now, second.fence_now) == (first.outcome, first.state_now, first.fence_now)
    assert (first.repeated, second.repeated) == (False, True)
    assert row(claim.tenant_id)["fence"] == again.fence
    assert len(audit_entries(superuser, "revoke")) == 1


@pytest.mark.parametrize("overrides", [{"reason": "another"}, {"fence": 7}, {"state": "unknown"}])
def test_a_token_with_other_input_is_refused(ada: Any, claim: Claim, overrides: dict[str, Any]) -> None:
    seen_item = seen(claim.tenant_id)
    act(ada, "revoke", claim.op_digest, seen_item)
    values = {
        "state": seen_item.state,
        "fence": seen_item.fence,
        "reason": seen_item.reason,
        "token": seen_item.token,
        **overrides,
    }
    assert act(ada, "revoke", claim.op_digest, ExpectedState(**values)).because == "token_reused"


def test_a_token_does_not_get_another_tokens_answer(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type(settle_seconds=0)
    claim = make_item(State.UNKNOWN, tenants[0])
    first, second = seen(tenants[0], reason="one"), seen(tenants[0], reason="two")
    for seen_item in (first, second):
        assert act(ada, "redrive", claim.op_digest, seen_item).because == "no_fresh_answer"
    assert act(ada, "redrive", claim.op_digest, replace(first, token=second.token)).because == "token_reused"


def test_each_token_keeps_its_own_answer(ada: Any, claim: Claim, superuser: Any) -> None:
    seen_item = seen(claim.tenant_id)
    assert act(ada, "revoke", claim.op_digest, seen_item).outcome == "applied"
    assert act(ada, "revoke", claim.op_digest, seen(claim.tenant_id)).because == "not_claimed"
    superuser.execute("ALTER FUNCTION fencewatch.act SET lock_timeout = '20ms'")
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item FOR UPDATE")
        assert act(ada, "abandon", claim.op_digest, seen(claim.tenant_id)).outcome == "busy"
    again = act(ada, "revoke", claim.op_digest, seen_item)
    assert (again.outcome, again.repeated) == ("applied", True)


def test_a_token_reveals_one_field(ada: Any, claim: Claim) -> None:
    seen_item = seen(claim.tenant_id)
    assert act(ada, "reveal", claim.op_digest, seen_item, field="operation_id").outcome == "applied"
    assert act(ada, "reveal", claim.op_digest, seen_item, field="tenant_id").because == "token_reused"


def test_an_action_without_an_item_needs_a_person_too(claim: Claim) -> None:
    answer = actions.hold(claim.job_type, seen_until=None, hours=1, reason="a look", token=uuid4())
    assert (answer.outcome, answer.because) == ("refused", "no_such_item")


def test_a_token_belongs_to_one_action_one_item_and_one_person(
    ada: Any, claim: Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    seen_item = seen(claim.tenant_id)
    assert act(ada, "revoke", claim.op_digest, seen_item).outcome == "applied"
    enqueue(tenants[0], "op-2")
    other = next(other_claim for other_claim in (claim_one(), claim_one()) if other_claim.operation_id == "op-2")
    assert act(ada, "redrive", claim.op_digest, seen_item).because == "token_reused"
    assert act(ada, "revoke", other.op_digest, seen_item).because == "token_reused"
    bob = add_person("bob", tenants[0])
    before = row(claim.tenant_id)
    assert act(bob, "revoke", claim.op_digest, seen_item).because == "token_reused"
    assert row(claim.tenant_id) == before
    with operator_context(bob.pk):
        assert list(ActionToken.objects.all()) == []
    with operator_context(ada.pk):
        assert [(kept.token, kept.outcome) for kept in ActionToken.objects.all()] == [(seen_item.token, "applied")]


def test_without_a_token_nothing_is_done(ada: Any, claim: Claim) -> None:
    seen_item = ExpectedState(state="claimed", fence=claim.fence, reason="x", token=None)
    with operator_context(ada.pk, writes=True):
        answer = perform_action("revoke", claim.op_digest, seen_item)
    assert (answer.outcome, answer.because) == ("refused", "token_missing")
    assert row(claim.tenant_id)["fence"] == claim.fence


def test_after_busy_the_same_token_can_be_used_again(ada: Any, claim: Claim) -> None:
    seen_item = seen(claim.tenant_id)
    with transaction.atomic(using="worker"):
        protocol.lock(claim)
        assert act(ada, "revoke", claim.op_digest, seen_item).outcome == "busy"
    assert act(ada, "revoke", claim.op_digest, seen_item).outcome == "applied"


def test_simultaneous_requests_with_one_token_act_once(ada: Any, claim: Claim, superuser: Any, at_once: AtOnce) -> None:
    seen_item = seen(claim.tenant_id)
    answers = at_once(*[lambda: act(ada, "revoke", claim.op_digest, seen_item)] * 4, using="default")
    assert {answer.outcome for answer in answers} == {"applied"}
    assert sorted(answer.repeated for answer in answers) == [False, True, True, True]
    assert len(audit_entries(superuser, "revoke")) == 1


def test_a_repeated_action_request_gets_the_first_refusal(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type(settle_seconds=0)
    claim = make_item(State.UNKNOWN, tenants[0])
    seen_item = seen(tenants[0])
    assert act(ada, "redrive", claim.op_digest, seen_item).because == "no_fresh_answer"
    reconcile_with(ada, claim, "did_not_happen")
    again = act(ada, "redrive", claim.op_digest, seen_item)
    assert (again.because, again.repeated) == ("no_fresh_answer", True)


def test_evidence_and_verdict_are_part_of_the_input(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type(target="D", max_attempts=1, settle_seconds=0)
    claim = make_item(State.UNKNOWN, tenants[0])
    seen_item = seen(tenants[0], token=uuid4())
    assert act(ada, "verdict", claim.op_digest, seen_item, verdict="cannot_tell").outcome == "applied"
    assert act(ada, "verdict", claim.op_digest, seen_item, verdict="cannot_tell").repeated
    assert act(ada, "verdict", claim.op_digest, seen_item, verdict="happened").because == "token_reused"
    assert (
        act(ada, "verdict", claim.op_digest, seen_item, verdict="cannot_tell", evidence=EVIDENCE + "!").because
        == "token_reused"
    )


def test_the_pages_role_cannot_read_or_delete_tokens(ada: Any, claim: Claim) -> None:
    act(ada, "revoke", claim.op_digest, seen(claim.tenant_id))
    with connections["default"].cursor() as cursor:
        cursor.execute("SELECT count(*) FROM action_token")
        assert cursor.fetchone() == (0,)
        with pytest.raises(Exception, match="permission denied"):
            cursor.execute("DELETE FROM action_token")
