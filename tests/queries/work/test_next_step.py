"""`next_steps` for the usual item states. The two test_next_steps.py files check random states through the pages."""

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.queries.common.reading import items_clock
from fencewatch.workitems.queries.common.rows import rows_of
from fencewatch.workitems.queries.work.next_step import next_steps
from fencewatch.workitems.states import State
from tests.factories import reconciles
from tests.factories.actions import act_on, age_answers, age_items, answer_check, answer_waiting_run, reconcile_with
from tests.factories.items import add_job_type, guard_off, let_leases_run_out, make_item, parked, run_out
from tests.factories.late_outcomes import deny, frozen, happen_twice, thaw
from tests.factories.pauses import pause
from tests.factories.people import add_person
from tests.factories.second_person import request_verb


@pytest.fixture
def ada(tenants):
    return add_person("ada", tenants[0])


def step_of(person, claim):
    with operator_context(person.pk):
        return next_steps(rows_of([claim.op_digest], at=items_clock())).get(claim.op_digest)


def code_of(person, claim):
    step = step_of(person, claim)
    return step and step.code


def test_an_unknown_item_is_reconciled_and_then_runs_again_while_the_answer_is_valid(ada, tenants, superuser):
    claim = parked(tenants[0])
    assert code_of(ada, claim) == "reconcile"
    act_on(ada, "reconcile", claim)
    assert (code_of(ada, claim), step_of(ada, claim).verb) == ("lookup", "")
    answer_waiting_run("did_not_happen")
    assert code_of(ada, claim) == "redrive"
    age_answers(superuser, seconds=3600)
    assert code_of(ada, claim) == "reconcile"


def test_a_verdict_comes_after_a_users_own_lookup_in_vain_but_not_after_a_scheduled_one(ada, tenants, superuser):
    claim = parked(tenants[0])
    age_items(superuser, seconds=3600)
    assert reconciles.schedule() == 1
    answer_waiting_run("cannot_tell")
    assert code_of(ada, claim) == "reconcile"
    reconcile_with(ada, claim, "cannot_tell")
    assert code_of(ada, claim) == "verdict"


def test_a_lookup_that_came_too_early_is_repeated_after_the_settle_time(ada, tenants, superuser):
    claim = parked(tenants[0], settle_seconds=600)
    reconcile_with(ada, claim, "cannot_tell", evidence={"settle_time": 600})
    assert (code_of(ada, claim), bool(step_of(ada, claim).until)) == ("settle_time", True)
    age_items(superuser, seconds=3600)
    assert code_of(ada, claim) == "reconcile"


def test_an_action_that_the_database_refuses_gives_way_to_the_next_best(ada, tenants):
    claim = parked(tenants[0], max_attempts=1, ceiling=1)
    reconcile_with(ada, claim, "did_not_happen")
    step = step_of(ada, claim)
    assert (step.code, step.barred) == ("abandon", (("redrive", "ceiling_reached"),))


def test_a_request_waits_and_a_late_outcome_asks_for_a_new_verdict(ada, tenants, superuser):
    claim = frozen(tenants[0], superuser)
    deny(ada, claim)
    assert code_of(ada, claim) == "redrive"
    request_verb(ada, "redrive", tenants[0], "op-1")
    assert code_of(ada, claim) == "second_approver"
    thaw(claim)
    assert code_of(ada, claim) == "verdict"


def test_a_double_effect_is_open_work_although_the_item_has_succeeded(ada, tenants, superuser):
    claim = happen_twice(ada, add_person("ben", tenants[0]), tenants[0], superuser)
    assert (code_of(ada, claim), step_of(ada, claim).owner) == ("close_double", "billing")


@pytest.mark.parametrize(("reason", "code"), [(None, "approve"), ("unparseable", "replace")])
def test_a_quarantined_item_follows_its_check(reason, code, ada, tenants):
    add_job_type()
    claim = make_item(State.QUARANTINED, tenants[0])
    assert code_of(ada, claim) == "check"
    act_on(ada, "check", claim)
    assert code_of(ada, claim) == "payload_check"
    answer_check(reason=reason)
    assert code_of(ada, claim) == code


@pytest.mark.parametrize(("allows", "code"), [(True, "redrive"), (False, "abandon")])
def test_a_failed_item_runs_again_only_if_its_job_type_allows_it(allows, code, ada, tenants):
    claim = run_out(tenants[0], redrive_failed=allows)
    assert code_of(ada, claim) == code
    act_on(ada, "abandon", claim)
    assert code_of(ada, claim) is None


def test_an_expired_claim_needs_a_person_only_if_it_has_begun_and_no_takeover_comes(ada, tenants, superuser):
    def expire(ago):
        with guard_off(superuser):
            superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - %s::interval", [ago])

    add_job_type()
    claim = make_item(State.CLAIMED, tenants[0])
    assert code_of(ada, claim) == "its_worker"
    expire("9 min")
    assert code_of(ada, claim) == "takeover"
    protocol.begin(claim)
    expire("9 s")
    assert code_of(ada, claim) == "takeover"
    expire("9 min")
    assert (code_of(ada, claim), step_of(ada, claim).owner) == ("revoke", "On-call")
    pause(ada, tenants[0])
    assert code_of(ada, claim) == "pause"


def test_the_database_tells_nothing_about_another_tenants_item(ada, tenants):
    claim = parked(tenants[0])
    reconcile_with(ada, claim, "cannot_tell")
    asked = (
        "SELECT (SELECT count(*) FROM open_matters(%(it)s)), (SELECT count(*) FROM first_refusals(%(it)s, '{check}'))"
    )
    for person, rows in ((ada, (1, 1)), (add_person("sam", tenants[1]), (0, 0))):
        with operator_context(person.pk):
            assert fetch_all(asked, {"it": [claim.op_digest]}, using="default") == [rows]


def test_an_expired_claim_without_attempts_waits_for_no_takeover(ada, tenants, superuser):
    add_job_type(target="D", max_attempts=1)
    claim = make_item(State.CLAIMED, tenants[0])
    let_leases_run_out(superuser)
    assert code_of(ada, claim) == "keeper"
