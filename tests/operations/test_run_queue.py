"""Reconcile runs that no process has taken do not hold up the others."""

from typing import Any

from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from tests.factories.actions import act_on
from tests.factories.items import JOB_TYPE, add_job_type, make_item
from tests.factories.reconciles import call_function

TAKE = "SELECT operation_id FROM fencewatch.take_reconcile_run(%s, 'host/9/rec')"


def test_a_job_type_loses_its_turn_by_runs_in_progress_and_not_by_waiting_ones(
    ada: Any, tenants: tuple[str, str]
) -> None:
    types = [add_job_type(), add_job_type("other.job")]
    for operation_id, job_type in (("op-1", JOB_TYPE), ("op-2", JOB_TYPE), ("other-1", "other.job")):
        claim = make_item(State.UNKNOWN, tenants[0], operation_id, job_type=job_type)
        assert act_on(ada, "reconcile", claim).outcome == "applied"
    assert [call_function(TAKE, types)[0][0] for _ in range(3)] == ["op-1", "other-1", "op-2"]


def test_a_run_whose_item_got_a_verdict_does_not_block_the_next(ada: Any, claim: Claim) -> None:
    for unknown in (claim, make_item(State.UNKNOWN, claim.tenant_id, "op-2")):
        assert act_on(ada, "reconcile", unknown).outcome == "applied"
    assert act_on(ada, "verdict", claim, verdict="did_not_happen").outcome == "applied"
    assert call_function(TAKE, [JOB_TYPE]) == [("op-2",)]
