"""`land_verdict` stores an effect that an expired run has found, and plans a recount if a retry's call may still arrive."""

import pytest

from tests.factories.actions import act, answer_waiting_run, seen
from tests.factories.items import guard_off
from tests.factories.late_outcomes import doubles
from tests.factories.plain_worker import declare, swept
from tests.factories.reconciles import land, schedule, take

TWICE = {"effects_found": 2}


def planned(superuser):
    return superuser.execute("SELECT count(*) FROM reconcile_run WHERE recount_at IS NOT NULL").fetchone()[0]


@pytest.mark.parametrize(
    ("owner", "verdict", "is_kept"),
    [("host/9/rec", "happened", True), ("another", "happened", False), ("host/9/rec", "cannot_tell", False)],
)
def test_an_effect_that_a_run_has_found_is_kept_after_the_run_was_ended(
    foreign, superuser, tenants, owner, verdict, is_kept
):
    declare({"reconciles": True})
    swept(foreign, superuser, tenants[0])
    schedule()
    run = take(job_type="payouts")
    superuser.execute("UPDATE reconcile_run SET ended_at = now(), ended_as = 'expired'")
    assert land(run, verdict, "paid", owner=owner, evidence=TWICE) is None
    stored = superuser.execute("SELECT outcome_code, evidence FROM reconcile_run").fetchall()
    assert (stored, doubles(superuser)) == (([("paid", TWICE)], [(2, True)]) if is_kept else ([(None, None)], []))


@pytest.mark.parametrize(("attempts", "settle_seconds", "plans"), [(2, 3600, 1), (1, 3600, 0), (2, 1, 0)])
def test_a_found_effect_is_counted_again_only_if_a_further_attempt_may_still_arrive(
    foreign, superuser, tenants, attempts, settle_seconds, plans
):
    declare({"reconciles": True, "settle_seconds": settle_seconds})
    swept(foreign, superuser, tenants[0])
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET attempts = %s", [attempts])
    schedule()
    assert (land(take(job_type="payouts"), "happened", "paid"), planned(superuser)) == ("succeeded", plans)


def test_an_item_that_a_user_cancels_has_not_run_again_and_is_not_counted(foreign, superuser, tenants, ada):
    declare({"reconciles": True})
    digest = swept(foreign, superuser, tenants[0])
    schedule()
    answer_waiting_run("did_not_happen", job_type="payouts")
    assert (act(ada, "abandon", digest, seen(tenants[0])).state_now, planned(superuser)) == ("failed_terminal", 0)
