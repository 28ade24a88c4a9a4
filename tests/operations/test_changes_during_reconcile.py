"""Reconciles and their answers after a failover, a change of the job type, or a request for a second person."""

from typing import Any

import pytest

from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from tests.factories.actions import act, act_on, age_answers, age_items, answer_waiting_run, reconcile_with, seen
from tests.factories.items import add_job_type, fail_over, guard_off, make_item, parked
from tests.factories.plain_worker import declare, swept
from tests.factories.reconciles import call_function, schedule
from tests.factories.second_person import request_verb
from tests.fixtures.threads import start_until_it_waits

PAYOUTS = {"reconciles": True, "operation_prefix": "op-"}
FALLBACK = {"reconciles": True, "name": "fallback"}

# -- Failovers --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("verdict", "code", "state"),
    [("happened", "paid", "succeeded"), ("did_not_happen", None, "unknown"), ("did_not_happen", "declined", None)],
)
def test_the_answer_of_a_run_from_before_a_failover_is_recorded_unless_it_would_fail_the_item(
    ada: Any, claim: Claim, superuser: Any, verdict: str, code: str | None, state: str | None
) -> None:
    assert act_on(ada, "reconcile", claim).outcome == "applied"
    fail_over(superuser)
    assert answer_waiting_run(verdict, code=code) == state


@pytest.mark.parametrize(("failed_over", "because"), [(False, None), (True, "looked_before_settled")])
def test_after_a_failover_of_its_former_server_an_items_settle_time_starts_at_its_first_reconcile(
    ada: Any, tenants: tuple[str, str], superuser: Any, failed_over: bool, because: str | None
) -> None:
    claim = parked(tenants[0], settle_seconds=60)
    age_items(superuser, seconds=600)
    if failed_over:
        with guard_off(superuser):
            superuser.execute("UPDATE work_item SET enqueue_timeline = -1")
    reconcile_with(ada, claim, "did_not_happen")
    assert act_on(ada, "abandon", claim).because == because


# -- Job types from a file --------------------------------------------------------------------------------------------


@pytest.fixture
def payout(ada: Any, foreign: Any, superuser: Any, tenants: tuple[str, str]) -> bytes:
    """The digest of an unknown row with a waiting run. Without `PAYOUTS`, the row belongs to `FALLBACK`."""
    declare(PAYOUTS, FALLBACK)
    digest: bytes = swept(foreign, superuser, tenants[0])
    assert act(ada, "reconcile", digest, seen(tenants[0])).outcome == "applied"
    return digest


@pytest.mark.usefixtures("payout")
@pytest.mark.parametrize("verdict", ["happened", "did_not_happen", "cannot_tell"])
def test_a_run_is_overtaken_when_its_item_gets_another_job_type(superuser: Any, verdict: str) -> None:
    assert declare(FALLBACK) == ["payouts"]
    assert answer_waiting_run(verdict, job_type="payouts") is None
    assert superuser.execute("SELECT ended_as FROM reconcile_run").fetchall() == [("overtaken",)]


def test_an_item_that_gets_an_older_job_type_needs_a_new_answer(
    ada: Any, payout: bytes, tenants: tuple[str, str]
) -> None:
    answer_waiting_run("did_not_happen", job_type="payouts")
    assert act(ada, "redrive", payout, seen(tenants[0])).because == "second_person_needed"
    assert schedule() == 0
    assert declare(FALLBACK) == ["payouts"]
    assert act(ada, "redrive", payout, seen(tenants[0])).because == "no_fresh_answer"
    assert schedule() == 1


def test_a_persons_verdict_outlasts_a_change_of_the_job_type(
    ada: Any, payout: bytes, tenants: tuple[str, str], superuser: Any
) -> None:
    answer_waiting_run("cannot_tell", job_type="payouts")
    assert act(ada, "verdict", payout, seen(tenants[0]), verdict="did_not_happen").outcome == "applied"
    age_answers(superuser, seconds=60)
    declare(FALLBACK)
    assert schedule() == 0
    assert act(ada, "abandon", payout, seen(tenants[0])).outcome == "applied"


def test_a_denial_counts_after_the_settle_time_of_its_own_row_and_job_type(
    foreign: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    declare(PAYOUTS, FALLBACK | {"settle_seconds": 3600})
    for key in ((tenants[0], "op-1"), (tenants[0], "slow-1"), (tenants[0], "op-2"), (tenants[1], "op-1")):
        swept(foreign, superuser, *key, seconds_ago=600)
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET updated_at = now() - interval '10 seconds'"
            " WHERE operation_id = 'op-2' OR tenant_id = %s",
            [tenants[1]],
        )
    assert schedule() == 4
    for job_type in ("payouts", "payouts", "payouts", "fallback"):
        answer_waiting_run("did_not_happen", job_type=job_type)
    denied = superuser.execute("SELECT tenant_id, operation_id FROM reconcile_run WHERE verdict = 'did_not_happen'")
    assert denied.fetchall() == [(tenants[0], "op-1")]


# -- Requests for a second person -------------------------------------------------------------------------------------


@pytest.fixture
def requested(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    """Two items whose reconcile is due. A request waits on the older one, op-1."""
    add_job_type(settle_seconds=0, backoff_seconds=1, second_person=["verdict"])
    reconcile_with(ada, make_item(State.UNKNOWN, tenants[0]), "cannot_tell")
    make_item(State.UNKNOWN, tenants[0], "op-2")
    age_items(superuser, seconds=60)
    age_answers(superuser, seconds=60)
    request_verb(ada, "verdict", tenants[0], inputs={"verdict": "happened"}, evidence="seen")


def scheduled(superuser: Any) -> list[str]:
    return [name for (name,) in superuser.execute("SELECT operation_id FROM reconcile_run WHERE started_by IS NULL")]


@pytest.mark.usefixtures("requested")
def test_an_item_with_a_waiting_request_leaves_its_place_in_the_schedule_to_the_next(superuser: Any) -> None:
    call_function("SELECT fencewatch.schedule_reconciles(1)")
    assert scheduled(superuser) == ["op-2"]


@pytest.mark.usefixtures("requested")
def test_the_schedule_skips_an_item_whose_request_appears_just_before_it_locks_the_item(superuser: Any) -> None:
    assert schedule() == 1
    superuser.execute("UPDATE second_person_request SET fence = fence - 1")  # hides the request
    with superuser.transaction():
        superuser.execute("LOCK TABLE intent")  # the schedule reads it after the requests, and before it locks items
        started = start_until_it_waits(schedule, superuser)
        superuser.execute("UPDATE second_person_request SET fence = fence + 1")
    assert (started.result(), scheduled(superuser)) == (0, ["op-2"])
