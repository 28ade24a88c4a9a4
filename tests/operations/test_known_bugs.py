"""
Known bugs, each beside a case that works. docs/reference/states-and-actions.md lists them for users.

A mended bug fails its strict `xfail`: remove the mark and the line in the manual then.
"""

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.protocol import Verb
from fencewatch.workitems.states import State
from tests.factories.actions import age_answers, age_items, answer_waiting_run
from tests.factories.failovers import redefine
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue, make_item, row, write_all
from tests.factories.kept_webhooks import keep
from tests.factories.late_outcomes import doubles, let_run_again, thaw
from tests.factories.people import add_person
from tests.factories.plain_worker import declare, swept
from tests.factories.reconciles import schedule
from tests.factories.restores import restore


def bug(value, cause):
    return pytest.param(value, marks=pytest.mark.xfail(reason=cause, raises=AssertionError))


@pytest.mark.parametrize("base", [0, bug(1 << 40, "the base hides the timeline in the fence's upper half")])
def test_a_claim_from_before_a_failover_cannot_begin(tenants, superuser, base):
    redefine(superuser, "fence_base", base)
    add_job_type()
    claim = make_item(State.CLAIMED, tenants[0])
    redefine(superuser, "timeline", row(tenants[0])["enqueue_timeline"] + 1)
    assert write_all(Verb.BEGIN, [claim]) == [None]


@pytest.mark.parametrize("is_early", [False, bug(True, "record_changed skips a success without a stamp")])
def test_a_webhook_contradicts_a_success_that_was_looked_up_after_a_failover(tenants, superuser, is_early):
    add_job_type()
    enqueue(tenants[0])
    redefine(superuser, "timeline", row(tenants[0])["enqueue_timeline"] + 1)
    claim = claim_one()
    protocol.note_reconcile(claim, verdict="happened", evidence={})
    keep(claim, *([State.FAILED_TERMINAL] if is_early else []))
    protocol.complete(claim, outcome_code="found")
    if not is_early:
        superuser.execute("SELECT settle(%s, %s, NULL, 're_1', 'failed_terminal', 'reported')", [tenants[0], JOB_TYPE])
    assert superuser.execute("SELECT count(*) FROM audit_entry WHERE outcome_reason = 'contradicts'").fetchone() == (1,)


@pytest.mark.parametrize("fails_over", [False, bug(True, "record_changed skips a first attempt without a clearance")])
def test_a_redrive_after_the_late_success_of_a_lost_claim_happened_twice(ada, tenants, superuser, fails_over):
    add_job_type(drops_repeats=False, settle_seconds=0)
    lost = make_item(State.CLAIMED, tenants[0], "before")._replace(operation_id="op-1")
    restore(resend_hours=0)
    enqueue(tenants[0])  # its producer sends it again
    thaw(lost)
    let_run_again(ada, add_person("bob", tenants[0]), lost._replace(op_digest=row(tenants[0])["op_digest"]))
    if fails_over:
        redefine(superuser, "timeline", (row(tenants[0])["fence"] >> 32) + 1)
    (claim,) = protocol.claim(job_type=JOB_TYPE, worker="second", takes_over=False)
    protocol.begin(claim)
    protocol.complete(claim, outcome_code="sent")
    assert doubles(superuser) == [(2, True)]


@pytest.mark.parametrize("hours", [12, bug(48, "schedule_reconciles reads only the items of the last day")])
def test_the_schedule_looks_again_after_the_settle_time(foreign, superuser, tenants, hours):
    declare({"reconciles": True, "settle_seconds": hours * 3600})
    swept(foreign, superuser, tenants[0])
    schedule()
    answer_waiting_run("did_not_happen", job_type="payouts")
    age_items(superuser, seconds=hours * 3600)
    age_answers(superuser, seconds=hours * 3600)
    superuser.execute("UPDATE job_type SET declared_at = declared_at - interval '2 days' WHERE name = 'payouts'")
    assert schedule() == 1
