"""Why an action on an item is refused: its state, its tenant, its key window, or the team that decides about it."""

from typing import Any

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.db.tenancy import add_to_team
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from tests.factories.actions import act_on, age_items, reconcile_with
from tests.factories.administrators import let_end
from tests.factories.archive import archive_items
from tests.factories.items import JOB_TYPE, add_job_type, make_item, parked
from tests.factories.people import add_person


def refusal(superuser: Any, verb: str, digest: bytes) -> Any:
    with superuser.transaction():
        superuser.execute("SET LOCAL ROLE fencewatch_actions")
        return superuser.execute("SELECT fencewatch.refusal(%s, %s)", [verb, digest]).fetchone()[0]


def test_an_archived_item_can_only_be_revealed(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    digest = make_item(State.SUCCEEDED, tenants[0]).op_digest
    assert archive_items(superuser) == 1
    assert refusal(superuser, "redrive", digest) == "archived"
    assert refusal(superuser, "reveal", digest) is None
    assert refusal(superuser, "reveal", b"\0" * 32) == "no_such_item"


def test_an_action_on_job_types_is_refused_on_an_item(ada: Any, claim: Claim, superuser: Any) -> None:
    reconcile_with(ada, claim, "did_not_happen")
    assert refusal(superuser, "hold", claim.op_digest) == "no_such_verb"
    assert refusal(superuser, "redrive", claim.op_digest) is None


def test_an_item_of_a_tenant_under_erasure_is_abandoned_but_not_redriven(
    claim: Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    eve = add_person("eve", None)
    other = make_item(State.UNKNOWN, tenants[1])
    for unknown in (claim, other):
        reconcile_with(eve, unknown, "did_not_happen")
    superuser.execute("UPDATE tenant SET erased_since = now() WHERE tenant_id = %s", [tenants[0]])
    assert act_on(eve, "redrive", claim).because == "tenant_closed"
    assert act_on(eve, "abandon", claim).outcome == "applied"
    assert act_on(eve, "redrive", other).outcome == "applied"


@pytest.mark.parametrize(("drops_repeats", "because"), [(True, "key_window_over"), (False, "second_person_needed")])
def test_the_key_window_counts_only_at_a_provider_that_drops_repeats(
    ada: Any, tenants: tuple[str, str], superuser: Any, drops_repeats: bool, because: str
) -> None:
    claim = parked(tenants[0], drops_repeats=drops_repeats)
    age_items(superuser, seconds=2 * 86_400)
    reconcile_with(ada, claim, "did_not_happen")
    assert act_on(ada, "redrive", claim).because == because


def test_a_former_member_of_a_team_no_longer_decides_about_its_payloads(
    pia: Any, paul: Any, quarantined: Claim, superuser: Any
) -> None:
    for person in (pia, paul):
        add_to_team(user_id=person.pk, team="checkout")
    let_end(superuser, pia, "team_member")
    assert act_on(pia, "reject", quarantined).because == "not_your_team"
    assert act_on(paul, "reject", quarantined).outcome == "applied"


def test_one_reserved_tenant_bars_an_approver_from_deciding_for_all_tenants(pia: Any) -> None:
    add_job_type()
    eve = add_person("eve", None, role="approver")

    def decides_for_all() -> Any:
        with operator_context(eve.pk):
            return fetch_value("SELECT fencewatch.decides_payloads(NULL, %s)", [JOB_TYPE], using=DASHBOARD)

    assert decides_for_all()
    add_to_team(user_id=pia.pk, team="checkout")
    assert not decides_for_all()


def test_a_team_reserves_its_payloads_and_leaves_other_actions_to_operators(
    ada: Any, pia: Any, paul: Any, claim: Claim
) -> None:
    add_to_team(user_id=pia.pk, team="checkout")
    assert act_on(paul, "reveal", claim, field="payload").because == "not_your_team"
    assert act_on(pia, "reveal", claim, field="payload").outcome == "applied"
    assert act_on(ada, "reconcile", claim).outcome == "applied"


def test_a_deactivated_member_reserves_no_tenant(pia: Any, paul: Any, quarantined: Claim, superuser: Any) -> None:
    add_to_team(user_id=pia.pk, team="checkout")
    assert act_on(paul, "reject", quarantined).because == "not_your_team"
    superuser.execute("UPDATE auth_user SET is_active = false WHERE id = %s", [pia.pk])
    assert act_on(paul, "reject", quarantined).outcome == "applied"


def test_an_unknown_item_can_be_revealed_before_any_reconcile(claim: Claim, superuser: Any) -> None:
    assert refusal(superuser, "redrive", claim.op_digest) == "no_fresh_answer"
    assert refusal(superuser, "reveal", claim.op_digest) is None


def test_a_refused_reconcile_does_not_wait_for_a_locked_item(ada: Any, claim: Claim, superuser: Any) -> None:
    assert act_on(ada, "reconcile", claim).outcome == "applied"
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item FOR NO KEY UPDATE")
        answer = act_on(ada, "reconcile", claim)
    assert (answer.outcome, answer.because) == ("refused", "reconcile_runs")


@pytest.mark.parametrize(("verb", "state"), [("redrive", State.QUEUED), ("abandon", State.FAILED_TERMINAL)])
def test_after_a_denial_an_action_is_refused_every_state_but_its_own(
    ada: Any, claim: Claim, superuser: Any, verb: str, state: State
) -> None:
    reconcile_with(ada, claim, "did_not_happen")
    may = "SELECT fencewatch.verb_may(%s, %s, op_digest, fence) FROM work_item"
    assert [to for to in State if superuser.execute(may, [verb, to.value]).fetchone()[0]] == [state]
