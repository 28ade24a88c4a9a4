"""Reconcile runs: one at a time for an item, each with its own fence, and a verdict counts only under that fence."""

from typing import Any

import psycopg
import pytest
from django.db import connections

from fencewatch import __version__
from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.queries.work.item import read_item
from fencewatch.workitems.states import State
from fencewatch.workitems.worker import reconciler
from tests.factories.actions import act, age_answers, age_items, answer_waiting_run, audit_entries, reconcile_with, seen
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue, make_item, row
from tests.factories.people import add_person
from tests.factories.reconciles import call_function, land, schedule, take
from tests.factories.tombstones import retire


@pytest.fixture
def claim(tenants: tuple[str, str]) -> Claim:
    add_job_type(settle_seconds=0, backoff_seconds=5)
    return make_item(State.UNKNOWN, tenants[0])


def runs(superuser: Any) -> list[tuple[Any, ...]]:
    return list(superuser.execute("SELECT ended_as, verdict, started_by FROM reconcile_run ORDER BY run_id").fetchall())


def test_starting_a_run_raises_the_fence_and_keeps_state_and_age(ada: Any, claim: Claim) -> None:
    before = row(claim.tenant_id)
    answer = act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id))
    after = row(claim.tenant_id)
    assert (answer.outcome, answer.state_now, answer.fence_now) == ("applied", "unknown", after["fence"])
    assert after["fence"] > before["fence"]
    assert after | {"fence": 0} == before | {"fence": 0}


def test_a_run_is_taken_with_its_items_data_and_its_own_fence(ada: Any, claim: Claim) -> None:
    act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id))
    taken = call_function(
        "SELECT tenant_id, operation_id, fence, payload_ref, op_digest FROM fencewatch.take_run(%s, 'r')", [JOB_TYPE]
    )
    fence = row(claim.tenant_id)["fence"]
    assert [(*run[:4], bytes(run[4])) for run in taken] == [(claim.tenant_id, "op-1", fence, "ref", claim.op_digest)]
    assert (
        call_function("SELECT * FROM fencewatch.take_run(%s, 'other')", [JOB_TYPE]) == []
    )  # only one process gets the run


def test_while_a_reconcile_runs_other_actions_are_refused(ada: Any, claim: Claim) -> None:
    act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id))
    call_function("SELECT * FROM fencewatch.take_run(%s, 'r')", [JOB_TYPE])
    for verb in ("reconcile", "redrive", "verdict", "abandon"):
        answer = act(ada, verb, claim.op_digest, seen(claim.tenant_id))
        assert (answer.outcome, answer.because) == ("refused", "reconcile_runs")


def test_after_the_answer_happened_the_item_has_succeeded_with_evidence_and_audit_entry(
    ada: Any, claim: Claim, superuser: Any
) -> None:
    assert (
        reconcile_with(ada, claim, "happened", code="paid", evidence={"asked": "by key", "status": "paid"})
        == "succeeded"
    )
    after = row(claim.tenant_id)
    assert (after["state"], after["outcome_code"]) == ("succeeded", "paid")
    event = superuser.execute(
        "SELECT verb, state_after, detail FROM work_event ORDER BY event_id DESC LIMIT 1"
    ).fetchone()
    assert event[:2] == ("reconcile", "succeeded")
    assert event[2] | {"run": 0} == {"asked": "by key", "status": "paid", "verdict": "happened", "run": 0}
    assert [entry[:3] + entry[4:6] for entry in audit_entries(superuser, "reconcile")] == [
        (ada.pk, "reconcile", "applied", "unknown", "unknown"),
        (None, "reconcile", "applied", "unknown", "succeeded"),
    ]
    versions = superuser.execute("SELECT DISTINCT software_version FROM audit_entry WHERE verb = 'reconcile'")
    assert versions.fetchall() == [(__version__,)]


@pytest.mark.parametrize("verdict", ["did_not_happen", "cannot_tell"])
def test_after_any_other_answer_a_person_decides(ada: Any, claim: Claim, superuser: Any, verdict: str) -> None:
    assert reconcile_with(ada, claim, verdict) == "unknown"
    event = superuser.execute(
        "SELECT verb, outcome_code, detail ->> 'asked' FROM work_event ORDER BY event_id DESC LIMIT 1"
    )
    assert event.fetchone() == ("reconcile", verdict, "by key")
    assert len(audit_entries(superuser, "reconcile")) == 2
    assert runs(superuser) == [("answered", verdict, ada.pk)]


def test_after_its_process_died_a_run_can_be_replaced_and_its_late_verdict_does_not_count(
    ada: Any, claim: Claim, superuser: Any
) -> None:
    act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id))
    dead = take("host/1/dead")
    assert dead is not None
    superuser.execute("UPDATE reconcile_run SET expires_at = clock_timestamp() - interval '1 second'")
    assert act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id)).outcome == "applied"
    before = row(claim.tenant_id)
    assert land(dead, "happened", "paid", owner="host/1/dead") is None
    assert row(claim.tenant_id) == before
    assert answer_waiting_run("did_not_happen") == "unknown"
    assert runs(superuser) == [("expired", None, ada.pk), ("answered", "did_not_happen", ada.pk)]


def test_a_late_verdict_counts_if_no_other_run_was_started(ada: Any, claim: Claim, superuser: Any) -> None:
    act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id))
    run = take()
    assert run is not None
    superuser.execute("UPDATE reconcile_run SET expires_at = clock_timestamp() - interval '1 second'")
    assert land(run, "happened", "paid") == "succeeded"


def test_an_expired_run_is_not_taken(ada: Any, claim: Claim, superuser: Any) -> None:
    act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id))
    superuser.execute("UPDATE reconcile_run SET expires_at = clock_timestamp() - interval '1 second'")
    assert take() is None
    assert act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id)).outcome == "applied"


def test_a_verdict_counts_once_from_the_owner_of_the_run(ada: Any, claim: Claim) -> None:
    act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id))
    run = take()
    assert run is not None
    assert land(run, "happened", "paid", owner="somebody else") is None
    for verdict, code in (("perhaps", None), ("happened", None), ("happened", "two words")):
        with pytest.raises(Exception, match="a verdict is"):
            land(run, verdict, code)
    assert land(run, "cannot_tell") == "unknown"
    assert land(run, "happened", "paid") is None
    assert row(claim.tenant_id)["state"] == "unknown"


def test_a_job_type_without_a_reconciler_cannot_be_reconciled(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type(target="D", max_attempts=1)
    claim = make_item(State.UNKNOWN, tenants[0])
    assert act(ada, "reconcile", claim.op_digest, seen(tenants[0])).because == "no_reconciler"


# -- The schedule --------------------------------------------------------------------------------------------------


def test_the_schedule_reconciles_at_most_eight_times_with_growing_pauses(claim: Claim, superuser: Any) -> None:
    add_job_type(settle_seconds=0, backoff_seconds=60)
    assert schedule() == 0  # the backoff is not over
    for asked in range(8):
        age_items(superuser, seconds=5)
        superuser.execute(
            "UPDATE reconcile_run SET started_at = started_at - interval '1 hour', ended_at = ended_at -"
            " interval '59 minutes'"
        )
        age_items(superuser, seconds=7200)
        superuser.execute(
            "UPDATE reconcile_run SET started_at = started_at - interval '1 hour', ended_at = ended_at -"
            " interval '1 hour'"
        )
        assert schedule() == 1, asked
        assert schedule() == 0  # one run is open
        assert answer_waiting_run("cannot_tell") == "unknown"
        assert schedule() == 0  # the pause before the next run
    age_items(superuser, seconds=3600)
    superuser.execute("UPDATE reconcile_run SET ended_at = ended_at - interval '2 hours'")
    assert schedule() == 0
    assert len(runs(superuser)) == 8
    assert {run[2] for run in runs(superuser)} == {None}


def test_after_a_day_the_schedule_stops_and_a_person_decides(claim: Claim, superuser: Any) -> None:
    age_items(superuser, seconds=86_500)
    assert schedule() == 0


def test_the_schedule_redrives_as_often_as_the_job_type_allows(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(settle_seconds=0, auto_redrives=1)
    make_item(State.UNKNOWN, tenants[0])
    for expected in ("queued", "unknown"):
        age_answers(superuser, seconds=600)
        age_items(superuser, seconds=60)
        assert schedule() == 1
        assert answer_waiting_run("did_not_happen") == expected
        if expected == "queued":
            again = claim_one()
            assert again.cleared
            protocol.begin(again)
            protocol.park(again, outcome_code="timeout")
    age_items(superuser, seconds=3600)
    superuser.execute(
        "UPDATE reconcile_run SET started_at = started_at - interval '50 minutes', ended_at = ended_at -"
        " interval '50 minutes'"
    )
    assert schedule() == 0  # after this answer a person decides
    assert [entry[:1] + entry[2:] for entry in audit_entries(superuser, "redrive")] == [
        (None, "applied", None, "unknown", "queued", "on schedule, on a fresh answer")
    ]


def test_the_schedule_does_not_reconcile_what_a_person_closed_as_unknown(
    ada: Any, claim: Claim, superuser: Any
) -> None:
    reconcile_with(ada, claim, "cannot_tell")
    act(ada, "verdict", claim.op_digest, seen(claim.tenant_id), verdict="cannot_tell")
    age_items(superuser, seconds=7200)
    superuser.execute(
        "UPDATE reconcile_run SET started_at = started_at - interval '1 hour', ended_at = ended_at - interval '1 hour'"
    )
    assert schedule() == 0


def test_a_persons_reconcile_comes_before_those_of_the_schedule(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(settle_seconds=0, backoff_seconds=1)
    for operation in ("op-1", "op-2"):
        make_item(State.UNKNOWN, tenants[0], operation)
    age_items(superuser, seconds=60)
    assert call_function("SELECT fencewatch.schedule_reconciles(1)") == [(1,)]
    left = superuser.execute(
        "SELECT w.op_digest, w.operation_id FROM work_item w WHERE NOT EXISTS (SELECT"
        " FROM reconcile_run r WHERE r.item_id = w.item_id)"
    ).fetchone()
    assert act(ada, "reconcile", bytes(left[0]), seen(tenants[0], left[1])).outcome == "applied"
    run = take()
    assert superuser.execute("SELECT started_by FROM reconcile_run WHERE run_id = %s", [run]).fetchone() == (ada.pk,)


def test_waiting_runs_of_one_job_type_do_not_delay_another(tenants: tuple[str, str], superuser: Any) -> None:
    for name in ("test.slow", JOB_TYPE):
        add_job_type(name, settle_seconds=0, backoff_seconds=1)
    for number in range(3):
        make_item(State.UNKNOWN, tenants[0], f"slow-{number}", job_type="test.slow")
    make_item(State.UNKNOWN, tenants[1])
    age_items(superuser, seconds=60)
    assert [reconciler.schedule(limit=2) for _ in range(3)] == [2, 1, 0]
    assert take() is not None


def test_the_reconcilers_role_reads_no_table_of_work_and_writes_none(database: Any) -> None:
    for statement in (
        "SELECT * FROM work_item",
        "UPDATE reconcile_run SET verdict = 'happened'",
        "SELECT * FROM audit_entry",
        "UPDATE work_item SET state = 'succeeded'",
    ):
        with pytest.raises(Exception, match="permission denied"):
            call_function(statement)


def test_the_guard_lets_no_item_succeed_without_an_answer(claim: Claim, superuser: Any) -> None:
    superuser.execute("CREATE POLICY broken_open ON work_item TO fencewatch_reconciling USING (true) WITH CHECK (true)")
    superuser.execute("SET ROLE fencewatch_reconciling")
    superuser.execute("SELECT set_config('fencewatch.action', '{\"verb\": \"reconcile\"}', false)")
    with pytest.raises(psycopg.Error, match="no arrow from unknown to succeeded"):
        superuser.execute("UPDATE work_item SET state = 'succeeded', outcome_code = 'paid', fence = fence + 1")


def test_reconcile_runs_are_removed_with_their_item(ada: Any, claim: Claim, superuser: Any) -> None:
    reconcile_with(ada, claim, "happened")
    for step in range(2):
        age_items(superuser, seconds=172_800)
        superuser.execute("UPDATE tombstone SET written_at = written_at - interval '2 hours', fence = fence")
        assert retire(1) == ((1, 0) if step == 0 else (0, 1)), step
    assert runs(superuser) == []


def test_an_item_that_never_began_can_be_redriven_after_an_answer(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type(settle_seconds=0)
    enqueue(tenants[0])
    claim = claim_one()
    protocol.park(claim, outcome_code="x")
    assert reconcile_with(ada, claim, "did_not_happen") == "unknown"
    assert act(ada, "redrive", claim.op_digest, seen(tenants[0])).outcome == "applied"


def test_the_page_shows_when_the_schedule_will_reconcile(ada: Any, claim: Claim, superuser: Any) -> None:
    def shown() -> Any:
        with operator_context(ada.pk) as person:
            found = read_item(person.scope, claim.op_digest)
        assert found is not None
        return found

    for asked in range(1, 9):
        page = shown()
        assert page.next_ask is not None
        assert (page.next_ask.number, page.next_ask.at_most) == (asked, 8)
        wait = (page.next_ask.due_at - page.at).total_seconds()
        age_answers(superuser, seconds=int(wait) - 3)
        age_items(superuser, seconds=int(wait) - 3)
        if schedule():  # on a slow machine the three seconds may have passed
            assert (shown().at - page.at).total_seconds() >= 3, "not before that moment"
        else:
            age_answers(superuser, seconds=4)
            age_items(superuser, seconds=4)
            assert schedule() == 1
        answer_waiting_run("cannot_tell")
    assert shown().next_ask is None, "a person decides"
    assert schedule() == 0


def test_the_page_shows_no_reconcile_that_will_not_come(ada: Any, claim: Claim, tenants: tuple[str, str]) -> None:
    eve = add_person("eve", tenants[1])
    with operator_context(eve.pk), connections["default"].cursor() as cursor:
        cursor.execute("SELECT * FROM fencewatch.next_asks(%s::bytea[])", [[claim.op_digest]])
        assert cursor.fetchall() == [], "another tenant's item"
    assert reconcile_with(ada, claim, "did_not_happen") == "unknown"
    with operator_context(ada.pk) as person:
        found = read_item(person.scope, claim.op_digest)
    assert found is not None
    assert found.next_ask is None, "after this answer a person decides"
