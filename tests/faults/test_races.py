"""Races between people, workers, the sweep and the schedule, on real connections: exactly one change is applied."""

from collections import Counter
from typing import Any
from uuid import uuid4

import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.states import State
from fencewatch.workitems.worker import reconciler
from tests.factories.actions import act, age_answers, age_items, reconcile_with, seen
from tests.factories.items import add_job_type, claim_one, enqueue, make_item, row
from tests.factories.people import add_person
from tests.fixtures.threads import AtOnce


@pytest.fixture
def people(tenants: tuple[str, str]) -> tuple[Any, Any]:
    return add_person("ada", tenants[0]), add_person("bob", tenants[0])


def can_complete(claim: protocol.Claim) -> bool:
    try:
        protocol.complete(claim, outcome_code="done")
    except OwnershipLost:
        return False
    return True


def count_outcomes(superuser: Any) -> Counter[str]:
    return Counter(
        outcome
        for (outcome,) in superuser.execute("SELECT outcome FROM audit_entry WHERE op_digest IS NOT NULL").fetchall()
    )


@pytest.mark.parametrize("begun", [True, False])
def test_either_the_operator_revokes_or_the_worker_completes(
    rounds: range, begun: bool, people: tuple[Any, Any], tenants: tuple[str, str], superuser: Any, at_once: AtOnce
) -> None:
    add_job_type(max_attempts=3)
    won = Counter[str]()
    for number in rounds:
        operation = f"op-{number}"
        enqueue(tenants[0], operation, job_type=add_job_type(f"t.race_{number}"))
        claim = claim_one(job_type=f"t.race_{number}")
        if begun:
            protocol.begin(claim)
        seen_item = seen(tenants[0], operation)
        answer, done = at_once(
            lambda c=claim, s=seen_item: act(people[0], "revoke", c.op_digest, s), lambda c=claim: can_complete(c)
        )
        state = row(tenants[0], operation)["state"]
        if done:
            assert (answer.outcome, answer.state_now, state) == ("changed", "succeeded", "succeeded")
        else:
            assert (answer.outcome, state) == ("applied", "unknown" if begun else "queued")
        won["worker" if done else "operator"] += 1
    assert count_outcomes(superuser) == Counter({"applied": won["operator"], "changed": won["worker"]})


def test_of_two_operators_different_decisions_only_one_is_applied(
    rounds: range, people: tuple[Any, Any], tenants: tuple[str, str], superuser: Any, at_once: AtOnce
) -> None:
    for number in rounds:
        operation, job_type = f"op-{number}", add_job_type("test.job", settle_seconds=0)
        claim = make_item(State.UNKNOWN, tenants[0], operation, job_type=job_type)
        reconcile_with(people[0], claim, "did_not_happen")
        seen_item = [seen(tenants[0], operation), seen(tenants[0], operation)]
        answers = at_once(
            lambda c=claim, s=seen_item: act(people[0], "redrive", c.op_digest, s[0]),
            lambda c=claim, s=seen_item: act(people[1], "abandon", c.op_digest, s[1]),
        )
        assert sorted(answer.outcome for answer in answers) == ["applied", "changed"], answers
        state = row(tenants[0], operation)["state"]
        assert state == ("queued" if answers[0].outcome == "applied" else "failed_terminal")
        if state == "queued":
            can_complete(claim_one())
    counted = count_outcomes(superuser)
    assert counted["changed"] == len(rounds)


def test_of_two_operators_equal_decisions_only_one_is_applied(
    rounds: range, people: tuple[Any, Any], tenants: tuple[str, str], at_once: AtOnce
) -> None:
    add_job_type(settle_seconds=0)
    for number in rounds:
        operation = f"op-{number}"
        claim = make_item(State.UNKNOWN, tenants[0], operation)
        seen_item = [seen(tenants[0], operation), seen(tenants[0], operation)]
        answers = at_once(
            *(lambda c=claim, p=people[i], s=seen_item[i]: act(p, "reconcile", c.op_digest, s) for i in (0, 1))
        )
        assert sorted(answer.outcome for answer in answers) == ["applied", "changed"], answers
        assert row(tenants[0], operation)["fence"] == claim.fence + 1


def test_either_the_operator_revokes_or_the_sweep_moves_the_item_on(
    rounds: range, people: tuple[Any, Any], tenants: tuple[str, str], superuser: Any, at_once: AtOnce
) -> None:
    for number in rounds:
        operation = f"op-{number}"
        job_type = add_job_type(f"t.race_{number}", max_attempts=1, ceiling=1)
        enqueue(tenants[0], operation, job_type=job_type)
        claim = claim_one(job_type=job_type)
        protocol.begin(claim)
        superuser.execute(
            "UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second' WHERE state = 'claimed'"
        )
        seen_item = seen(tenants[0], operation)
        answer, swept = at_once(lambda c=claim, s=seen_item: act(people[0], "revoke", c.op_digest, s), protocol.sweep)
        assert isinstance(answer, ActionResult), answer
        found = row(tenants[0], operation)
        assert found["state"] == "unknown"
        if swept.unknown:
            assert (answer.outcome, found["fence"]) == ("changed", claim.fence)
        else:
            assert (answer.outcome, found["fence"]) == ("applied", claim.fence + 1)


def test_the_operator_and_the_schedule_start_only_one_reconcile(
    rounds: range, people: tuple[Any, Any], tenants: tuple[str, str], superuser: Any, at_once: AtOnce
) -> None:
    add_job_type(settle_seconds=0)
    for number in rounds:
        operation = f"op-{number}"
        claim = make_item(State.UNKNOWN, tenants[0], operation)
        age_items(superuser, seconds=60)
        seen_item = seen(tenants[0], operation)
        answer, started = at_once(
            lambda c=claim, s=seen_item: act(people[0], "reconcile", c.op_digest, s), reconciler.schedule
        )
        assert (answer.outcome, started) in {("applied", 0), ("changed", 1)}, (answer, started)
        assert row(tenants[0], operation)["fence"] == claim.fence + 1
        superuser.execute(
            "UPDATE reconcile_run SET ended_at = clock_timestamp(), ended_as = 'answered', verdict ="
            " 'did_not_happen', owner = 'x', asked_at = clock_timestamp() WHERE ended_at IS NULL"
        )


def test_either_the_late_verdict_counts_or_the_operator_starts_a_new_reconcile(
    rounds: range, people: tuple[Any, Any], tenants: tuple[str, str], superuser: Any, at_once: AtOnce
) -> None:
    add_job_type(settle_seconds=0)
    for number in rounds:
        operation = f"op-{number}"
        claim = make_item(State.UNKNOWN, tenants[0], operation)
        act(people[0], "reconcile", claim.op_digest, seen(tenants[0], operation))
        with connections["reconciler"].cursor() as cursor:
            cursor.execute("SELECT run_id FROM fencewatch.take_run(%s, 'late')", [["test.job"]])
            (run,) = cursor.fetchone()
        superuser.execute("UPDATE reconcile_run SET expires_at = clock_timestamp()")
        seen_item = seen(tenants[0], operation)

        def land(number: int = run) -> Any:
            with connections["reconciler"].cursor() as cursor:
                cursor.execute("SELECT fencewatch.land_verdict(%s, 'late', 'happened', 'paid', NULL)", [number])
                return cursor.fetchone()[0]

        answer, landed = at_once(lambda c=claim, s=seen_item: act(people[1], "reconcile", c.op_digest, s), land)
        state = row(tenants[0], operation)["state"]
        assert (answer.outcome, landed, state) in {("applied", None, "unknown"), ("changed", "succeeded", "succeeded")}
        age_answers(superuser, seconds=600)
        superuser.execute(
            "UPDATE reconcile_run SET ended_at = clock_timestamp(), ended_as = 'expired' WHERE ended_at IS NULL"
        )


def test_a_double_click_acts_once(
    rounds: range, people: tuple[Any, Any], tenants: tuple[str, str], superuser: Any, at_once: AtOnce
) -> None:
    add_job_type(settle_seconds=0)
    for number in rounds:
        operation = f"op-{number}"
        claim = make_item(State.UNKNOWN, tenants[0], operation)
        seen_item = seen(tenants[0], operation, token=uuid4())
        answers = at_once(*[lambda c=claim, s=seen_item: act(people[0], "reconcile", c.op_digest, s)] * 3)
        assert {answer.outcome for answer in answers} == {"applied"}, answers
        assert sorted(answer.repeated for answer in answers) == [False, True, True]
        assert row(tenants[0], operation)["fence"] == claim.fence + 1
    assert superuser.execute("SELECT count(*) FROM audit_entry WHERE verb = 'reconcile'").fetchone() == (len(rounds),)
