"""The database's side of the last lookup: which actions need it, and which answers it accepts."""

from uuid import uuid4

import psycopg
import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.operations import approvals, last_check, last_lookup
from fencewatch.workitems.states import State
from tests.factories.actions import act, act_on, age_items, answer_waiting_run, check_payload_now, rule_out, seen
from tests.factories.items import add_job_type, claim_one, guard_off, make_item, parked, row
from tests.factories.late_outcomes import deny
from tests.factories.people import add_person, signed_in
from tests.factories.plain_worker import declare, quarantined_by, swept
from tests.factories.reconciles import land, schedule, take
from tests.factories.second_person import answer_last_lookup, decide, request_verb


@pytest.fixture
def denied(foreign, superuser, tenants):
    def denied(operation="op-1", **definition):
        declare({"reconciles": True, **definition})
        digest = swept(foreign, superuser, tenants[0], operation)
        schedule()
        answer_waiting_run("did_not_happen", job_type="payouts")
        return digest

    return denied


@pytest.fixture
def ben(tenants):
    return add_person("ben", tenants[0])


def agree(person, request, run=None):
    """Returns the cause of the result, and the lookup that it has started."""
    with operator_context(person.pk, writes=True):
        if run:
            last_lookup.rely_on(run)
        answer = approvals.decide(request, "agree", reason="read it", token=uuid4())
        return answer.because, last_lookup.started_by(answer)


@pytest.mark.parametrize("definition", [{"target": "B"}, {"target": "C", "key_window_seconds": 86_400}])
def test_a_protected_target_needs_none(denied, ada, tenants, definition):
    assert act(ada, "redrive", denied(**definition), seen(tenants[0])).outcome == "applied"


def test_only_the_last_approval_starts_it_and_a_double_click_shares_it(denied, ada, ben, tenants):
    assert act(ada, "redrive", denied(), seen(tenants[0])).because == "second_person_needed"
    request = request_verb(ada, "redrive", tenants[0])
    assert agree(ada, request) == ("own_request", None)
    assert agree(ben, request) == (first := agree(ben, request))
    answer_last_lookup("did_not_happen")
    assert [agree(ben, request, first[1])[0] for _ in "12"] == [None, "decided_already"]


def test_neither_the_stored_answer_nor_that_of_another_item_serves(denied, ada, ben, tenants, superuser):
    mine, other = (denied(one) and request_verb(ada, "redrive", tenants[0], one) for one in ("op-1", "op-2"))
    _, of_other = agree(ben, other)
    answer_last_lookup("did_not_happen")
    ((stored,),) = superuser.execute("SELECT run_id FROM reconcile_run WHERE operation_id = 'op-1'")
    assert [agree(ben, mine, run)[0] for run in (of_other, stored)] == ["lookup_runs"] * 2


@pytest.mark.parametrize(
    ("meanwhile", "because"),
    [
        ("UPDATE reconcile_run SET ended_at = ended_at - interval '11 s'", "lookup_outdated"),
        ("UPDATE reconcile_run SET ended_at = ended_at + interval '61 s'", "lookup_outdated"),
        ("UPDATE second_person_request SET expires_at = now()", "request_expired"),
        ("UPDATE auth_user SET is_active = false WHERE username = 'ada'", "requester_may_no_longer"),
    ],
)
def test_the_write_checks_everything_again(denied, ada, ben, tenants, superuser, meanwhile, because):
    denied()
    _, run = agree(ben, request := request_verb(ada, "redrive", tenants[0]))
    answer_last_lookup("did_not_happen")
    superuser.execute(meanwhile)
    assert (agree(ben, request, run)[0], row(tenants[0])["state"]) == (because, "unknown")


@pytest.mark.parametrize(("had_answered", "because"), [(True, "lookup_unanswered"), (False, None)])
def test_a_verdict_stands_in_for_no_answer_only_if_there_was_none_before(
    denied, ada, ben, tenants, superuser, had_answered, because
):
    act(ada, "reconcile", denied(), seen(tenants[0]))
    if had_answered:
        answer_waiting_run("cannot_tell", job_type="payouts")
    verdict = request_verb(ada, "verdict", tenants[0], inputs={"verdict": "did_not_happen"}, evidence="the statement")
    assert decide(ben, verdict).outcome == "applied"
    _, run = agree(ben, request := request_verb(ada, "redrive", tenants[0]))
    superuser.execute("UPDATE reconcile_run SET started_at = started_at - interval '26 s'")
    assert agree(ben, request, run)[0] == because


def test_a_colleague_who_agrees_at_the_same_time_waits_for_the_same_lookup(denied, ada, ben, tenants):
    denied()
    request, cem = request_verb(ada, "redrive", tenants[0]), add_person("cem", tenants[0])
    assert agree(ben, request) == (second := agree(cem, request))
    answer_last_lookup("did_not_happen")
    assert [agree(person, request, second[1])[0] for person in (ben, cem)] == [None, "decided_already"]


def test_on_an_adopted_table_one_person_needs_it_too_and_two_to_contradict_a_lookup(denied, tenants, superuser):
    digest, boss = denied(), add_person("boss", None)
    superuser.execute("INSERT INTO adoption (most_attempts, workers, flipped_at) VALUES (5, '{}', now())")
    add_membership(user_id=boss.pk, tenant_id=None, role="administrator")
    choice = {"job_type": "payouts", "rule": "one", "seen": "two", "reason": "we are small"}
    assert signed_in(boss).post("/job-types/rule/", choice).status_code == 303
    assert act(boss, "redrive", digest, seen(tenants[0])).because == "lookup_runs"
    answer_last_lookup("did_not_happen")
    against = {"inputs": {"verdict": "happened"}, "evidence": "the statement"}
    assert act(boss, "verdict", digest, seen(tenants[0]), **against).because == "second_person_needed"


@pytest.mark.parametrize(("seconds", "because"), [(26, "lookup_runs"), (51, "lookup_unanswered")])
def test_a_lookup_that_is_under_way_gets_more_time(denied, ada, ben, tenants, superuser, seconds, because):
    denied()
    _, run = agree(ben, request := request_verb(ada, "redrive", tenants[0]))
    take(job_type="payouts")
    superuser.execute("UPDATE reconcile_run SET started_at = now() - %s * interval '1 s'", [seconds])
    assert agree(ben, request, run)[0] == because


def test_the_guard_refuses_a_write_without_it(denied, superuser):
    denied()
    with superuser.transaction(force_rollback=True):
        superuser.execute(
            "CREATE OR REPLACE FUNCTION second_person_refusal(of_verb text, of_item bytea) RETURNS text RETURN NULL;"
            """ SET LOCAL ROLE fencewatch_reconciling; SET LOCAL fencewatch.action = '{"verb": "redrive"}'"""
        )
        with pytest.raises(psycopg.Error, match="no arrow from unknown to queued"):
            superuser.execute("UPDATE work_item SET state = 'queued', fence = fence + 1, max_attempts = 6")


def test_the_approval_of_a_rejected_item_has_the_conditions_of_a_redrive(ada, tenants, superuser):
    add_job_type(target="D", max_attempts=1, settle_seconds=0)
    claim = make_item(State.QUARANTINED, tenants[0])
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET foreign_claimed = true")
    pia, pit = (add_person(name, tenants[0], role="approver") for name in ("pia", "pit"))
    assert act_on(pia, "reject", claim).state_now == "unknown"
    assert act_on(pia, "approve", claim).because == "no_fresh_verdict"
    deny(ada, claim)
    assert [act_on(ada, verb, claim).because for verb in ("redrive", "approve")] == [
        "payload_rejected",
        "not_permitted",
    ]
    check_payload_now(pia, claim.op_digest, tenants[0])
    assert decide(pit, request_verb(pia, "approve", tenants[0])).state_now == "queued"
    assert claim_one().cleared


def test_the_wait_for_it_leaves_no_audit_entry(denied, ada, ben, tenants, superuser):
    denied()
    request = request_verb(ada, "redrive", tenants[0])
    entries = superuser.execute("TABLE audit_entry").rowcount
    assert (agree(ben, request)[0], superuser.execute("TABLE audit_entry").rowcount) == ("lookup_runs", entries)


def test_its_answer_serves_if_the_stored_one_expires_meanwhile(denied, ada, ben, tenants, superuser):
    denied()
    _, run = agree(ben, request := request_verb(ada, "redrive", tenants[0]))
    answer_last_lookup("did_not_happen")
    superuser.execute("UPDATE reconcile_run SET asked_at = asked_at - interval '2 days' WHERE purpose IS NULL")
    assert (agree(ben, request, run)[0], row(tenants[0])["state"]) == (None, "queued")


def test_only_a_last_lookup_takes_a_new_open_record_for_doubt(denied, ada, tenants, superuser):
    act(ada, "reconcile", denied(), seen(tenants[0]))
    answer_waiting_run("did_not_happen", evidence={"open_records": 1}, job_type="payouts")
    assert superuser.execute("SELECT verdict FROM reconcile_run").fetchall() == [("did_not_happen",)] * 2


def test_no_other_run_counts_for_an_item_that_is_quarantined_under_the_same_fence(denied, ada, tenants, superuser):
    act(ada, "reconcile", denied(), seen(tenants[0]))
    run = take(job_type="payouts")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET state = 'quarantined'")
    assert land(run, "cannot_tell", None) is None
    assert superuser.execute("SELECT ended_as FROM reconcile_run ORDER BY run_id DESC").fetchone() == ("overtaken",)


@pytest.mark.parametrize(("foreign_claims", "state"), [(False, "queued"), (True, "unknown")])
def test_the_schedule_redrives_no_item_that_needs_it(tenants, superuser, foreign_claims, state):
    """After a failover, a foreign worker's lost claim may have acted at a system that the reconciler does not know."""
    parked(tenants[0], target="B", auto_redrives=1, foreign_claims=foreign_claims)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET enqueue_timeline = 0")
    age_items(superuser, seconds=3600)
    schedule()
    assert answer_waiting_run("did_not_happen") == state


def test_the_wait_for_a_last_payload_check_leaves_no_audit_entry(foreign, tenants, superuser):
    declare({"reads_payloads": True})
    digest, pia = quarantined_by(foreign, tenants[0]), add_person("pia", tenants[0], role="approver")
    check_payload_now(pia, digest, tenants[0], job_type="payouts")
    rule_out(superuser, pia, tenants[0])
    request, entries = request_verb(pia, "approve", tenants[0]), "SELECT FROM audit_entry WHERE outcome <> 'applied'"
    with operator_context(add_person("pit", tenants[0], role="approver").pk, writes=True):
        last_check.ask_for()
        answer = approvals.decide(request, "agree", reason="read it", token=uuid4())
    assert (answer.outcome, answer.because, superuser.execute(entries).rowcount) == ("busy", "check_runs", 0)
