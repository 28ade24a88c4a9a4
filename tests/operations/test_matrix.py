"""The outcome of every verb in every state for every role, on an item of the person's tenant and of another one."""

from itertools import product
from typing import Any
from uuid import uuid4

import pytest

from fencewatch.workitems.db.tenancy import ROLES
from fencewatch.workitems.operations.actions import ActionResult, ExpectedState
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import ITEM_VERBS
from tests.factories.actions import CHANGE_NOTHING, RIGHTS, WHY, act, audit_entries
from tests.factories.items import add_job_type, make_item, row
from tests.factories.people import add_person

ENDED = {State.SUCCEEDED, State.FAILED_TERMINAL}


def expected(verb: str, state: State, role: str) -> tuple[str, str | None]:
    """Outcome and reason that follow from the role's rights and the state machine."""
    is_verdict_of_approver = (verb, state, role) == ("verdict", State.QUARANTINED, "approver")
    if verb not in RIGHTS.get(role, set()) and not is_verdict_of_approver:
        return "refused", "not_permitted"
    if verb == "reveal":
        return "applied", None
    if verb == "revoke":
        return ("applied", None) if state is State.CLAIMED else ("refused", "not_claimed")
    if verb in {"check", "approve", "replace", "reject"}:
        if state is State.QUARANTINED:
            return ("refused", "no_fresh_check") if verb == "approve" else ("applied", None)
        if verb == "replace" and state is State.FAILED_TERMINAL:
            return "applied", None
        return "refused", "ended" if state in ENDED else "not_quarantined"
    if verb == "abandon" and state in (State.QUEUED, State.CLAIMED, State.FAILED_TERMINAL):
        return "applied", None
    if verb == "run_elsewhere":
        return "refused", "no_rerun_command"
    if verb == "run_now":
        return "refused", "not_retrying"
    if state is not State.UNKNOWN:
        return "refused", "ended" if state in ENDED else "not_unknown"
    return {
        "confirm_exit": ("refused", "not_attached"),
        "reconcile": ("applied", None),
        "redrive": ("refused", "no_fresh_answer"),
        "verdict": ("refused", "ask_first"),
        "abandon": ("refused", "no_fresh_answer"),
    }[verb]


@pytest.mark.parametrize("role", [*ROLES, "stranger"])
def test_each_action_has_the_expected_outcome(role: str, tenants: tuple[str, str], superuser: Any) -> None:
    """Several verbs are tried on the same item. After one was applied, the next verb gets a new item."""
    own, foreign = tenants
    person = add_person("ada", *([] if role == "stranger" else [own]), role="viewer" if role == "stranger" else role)
    for state, tenant in product(State, tenants):
        needs_item = True
        for verb in ITEM_VERBS:
            if needs_item:
                operation = f"{state}-{verb}"
                job_type = add_job_type(
                    f"t.{verb}.{state}.{tenant}", settle_seconds=0
                )  # one for each item, so that no other item is claimed
                claim = make_item(state, tenant, operation, job_type=job_type)
                before = row(tenant, operation)
            seen_item = ExpectedState(state=before["state"], fence=before["fence"], reason=WHY, token=uuid4())
            answer = act(person, verb, claim.op_digest, seen_item)
            if tenant == foreign or role == "stranger":
                assert answer == ActionResult(outcome="refused", because="no_such_item"), (verb, state, tenant)
            else:
                assert (answer.outcome, answer.because) == expected(verb, state, role), (verb, state)
            after = row(tenant, operation)
            if answer.outcome != "applied" or verb in CHANGE_NOTHING:
                assert after == before
            else:
                assert after["fence"] > before["fence"]
            entry = audit_entries(superuser, verb)[-1]
            assert entry[:4] == (person.pk, verb, answer.outcome, answer.because)
            needs_item = answer.outcome == "applied"
    for verb in ITEM_VERBS:
        assert len(audit_entries(superuser, verb)) == len(State) * 2
