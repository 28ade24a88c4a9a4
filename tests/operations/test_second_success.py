"""A completion is a double effect if an earlier claim has already reported a success late."""

from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.states import State
from tests.factories import plain_worker
from tests.factories.actions import act_on, answer_waiting_run, rule_out
from tests.factories.failovers import redefine
from tests.factories.items import (
    JOB_TYPE,
    add_job_type,
    claim_one,
    enqueue,
    let_leases_run_out,
    make_item,
    quarantine,
    row,
)
from tests.factories.late_outcomes import begin_again, doubles, let_run_again, thaw
from tests.factories.people import add_person
from tests.factories.restores import restore
from tests.factories.second_person import decide, request_verb


@pytest.mark.parametrize("have_begun", [True, False])
def test_two_successes_count_only_if_a_claim_has_begun(
    tenants: tuple[str, str], superuser: Any, have_begun: bool
) -> None:
    add_job_type(drops_repeats=False)
    first = make_item(State.CLAIMED, tenants[0])
    if have_begun:
        protocol.begin(first)
    let_leases_run_out(superuser)
    second = claim_one("second")
    thaw(first)
    if have_begun:
        protocol.begin(second)
    protocol.complete(second, outcome_code="sent")
    assert doubles(superuser) == [(2, True)] * have_begun


def test_the_successes_of_foreign_workers_count_without_a_stamp(
    tenants: tuple[str, str], foreign: Any, superuser: Any
) -> None:
    first = plain_worker.claimed_by(foreign, tenants[0])
    foreign.execute(f"UPDATE work_item SET state = 'queued' {plain_worker.MINE}", first)
    foreign.execute(
        "SELECT fencewatch.note_rejected(%(tenant)s, %(operation)s, %(fence)s, %(worker)s, 'complete')", first
    )
    assert doubles(superuser) == []
    foreign.execute(plain_worker.COMPLETE, plain_worker.claimed_by(foreign, tenants[0]))
    assert doubles(superuser) == [(2, True)]


def test_a_first_attempt_is_the_second_effect_if_a_restore_has_lost_a_claim(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(target="D", max_attempts=1)
    lost = make_item(State.CLAIMED, tenants[0], "before")._replace(operation_id="op-1")
    restore(resend_hours=0)
    enqueue(tenants[0])  # its producer sends it again
    second = begin_again()
    thaw(lost)
    assert doubles(superuser) == []
    protocol.complete(second, outcome_code="sent")
    assert doubles(superuser) == [(2, True)]


def test_a_replacement_made_after_a_late_success_is_the_second_effect(
    tenants: tuple[str, str], pia: Any, paul: Any, superuser: Any
) -> None:
    add_job_type()
    first = make_item(State.CLAIMED, tenants[0])
    protocol.begin(first)
    let_leases_run_out(superuser)
    protocol.fail(claim_one("second"), outcome_code="refused")
    thaw(first)
    assert decide(paul, request_verb(pia, "replace", tenants[0], "op-1")).outcome == "applied"
    assert doubles(superuser) == []
    protocol.complete(begin_again(), outcome_code="sent")
    assert doubles(superuser) == [(2, True)]


@pytest.mark.parametrize("meanwhile", ["nothing", "failover", "move"])
def test_a_redrive_after_the_late_success_of_a_lost_claim_is_the_second_effect(
    ada: Any, tenants: tuple[str, str], superuser: Any, meanwhile: str
) -> None:
    add_job_type(drops_repeats=False, settle_seconds=0)
    lost = make_item(State.CLAIMED, tenants[0], "before")._replace(operation_id="op-1")
    restore(resend_hours=0)
    enqueue(tenants[0])  # its producer sends it again
    thaw(lost)
    let_run_again(ada, add_person("bob", tenants[0]), lost._replace(op_digest=row(tenants[0])["op_digest"]))
    if meanwhile == "failover":
        redefine(superuser, "timeline", (row(tenants[0])["fence"] >> 32) + 1)
    elif meanwhile == "move":
        superuser.execute("UPDATE job_type SET system = 'C other', moved_at = now() WHERE name = %s", [JOB_TYPE])
    (claim,) = protocol.claim(job_type=JOB_TYPE, worker="second", takes_over=False)
    protocol.begin(claim)
    protocol.complete(claim, outcome_code="sent")
    assert doubles(superuser) == [(2, True)]


def test_a_lost_claims_effect_that_is_found_after_its_replacement_ran_is_the_second(
    tenants: tuple[str, str], ada: Any, pia: Any, paul: Any, superuser: Any
) -> None:
    add_job_type(reconciles=False, no_reconciler_because="not written yet")
    first = quarantine(tenants[0], "op-1")
    redefine(superuser, "timeline", (first.fence >> 32) + 1)
    rule_out(superuser, pia, tenants[0])
    assert decide(paul, request_verb(pia, "replace", tenants[0], "op-1")).state_now == "unknown"
    add_job_type()
    protocol.complete(begin_again(), outcome_code="sent")
    assert act_on(ada, "reconcile", first).outcome == "applied"
    assert doubles(superuser) == []
    answer_waiting_run("happened", code="found")
    assert doubles(superuser) == [(2, True)]
