"""Each rule of retention holds for its own kind of data, job type and state, and leaves everything else alone."""

from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.features.retention.rules import Rule, drop_rule, rules
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, enqueue, make_item
from tests.factories.people import add_person
from tests.factories.tombstones import age_items
from tests.features.retention.rounds import age, found, hold, keep, lift_holds, pay, run_round


@pytest.fixture(autouse=True)
def job_types(tenants: tuple[str, str]) -> None:
    for name in ("test.job", "test.other"):
        add_job_type(name, publish_outcomes=True)


def left(superuser: Any, table: str) -> list[str]:
    return [name for (name,) in superuser.execute(f"SELECT job_type FROM {table} ORDER BY 1")]


def test_data_beside_the_work_goes_by_the_rule_of_its_job_type(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The rows that stay are the older ones, and the keeper takes one row at a time."""
    monkeypatch.setattr(tasks, "FORGET_ROWS", 1)
    for job_type in ("test.job", "test.other"):
        make_item(State.SUCCEEDED, tenants[0], job_type, job_type=job_type)
        answer = enqueue(tenants[0], job_type, job_type=job_type, payload_hash=b"\1" * 32)
        assert answer.outcome == Answer.CONFLICT
        protocol.reject_intake(source="queue", reason="unparseable", body=job_type.encode(), job_type=job_type)
    for table, column in {"intake_rejected": "seen_to_at", "enqueue_conflict": "seen_to_at", "outbox": "at"}.items():
        superuser.execute(f"UPDATE {table} SET {column} = clock_timestamp() - interval '100 days'")
    make_item(State.SUCCEEDED, tenants[0], "young", job_type="test.other")
    for kind in ("message", "conflict", "outcome"):
        keep(kind, None, job_type="test.job")
        keep(kind, 99, job_type="test.other")
    tasks.forget()
    assert {table: left(superuser, table) for table in ("intake_rejected", "enqueue_conflict", "outbox")} == {
        "intake_rejected": ["test.job"],
        "enqueue_conflict": ["test.job"],
        "outbox": ["test.job", "test.other"],
    }


def test_history_goes_by_the_rule_of_its_job_type_and_state(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tasks, "FORGET_ROWS", 1)
    keep("history", None)
    keep("history", 100, job_type="test.job", state="succeeded")
    for job_type in ("test.other", "test.job"):  # what stays is older
        for state in (State.FAILED_TERMINAL, State.SUCCEEDED):
            for number in range(2):
                make_item(state, tenants[0], f"{job_type} {state} {number}", job_type=job_type)
    age_items(superuser, days=400)
    run_round(superuser, times=2)
    make_item(State.SUCCEEDED, tenants[0], "still there")
    tasks.forget()
    kept = "SELECT job_type, state, count(*) FROM tombstone WHERE has_history GROUP BY 1, 2 ORDER BY 1, 2"
    assert superuser.execute(kept).fetchall() == [
        ("test.job", "failed_terminal", 2),
        ("test.other", "failed_terminal", 2),
        ("test.other", "succeeded", 2),
    ]
    events = "SELECT count(DISTINCT item_id) FROM work_event WHERE item_id IN (SELECT item_id FROM tombstone)"
    assert superuser.execute(events).fetchone() == (6,)


def test_dropping_a_rule_drops_no_other_one_and_never_the_last_one(database: Any) -> None:
    def drop(kind: str, job_type: str = "", state: str = "") -> bool:
        return drop_rule(kind=kind, job_type=job_type, state=state, reason="the contract ended")

    usual = rules()
    more = [
        Rule(kind=kind, job_type=job_type, state=state, keep_days=10)
        for kind in ("payload", "history")
        for job_type in ("test.job", "test.other")
        for state in ("", "succeeded")
    ]
    for rule in more:
        assert keep(rule.kind, rule.keep_days, job_type=rule.job_type, state=rule.state)
    assert drop("payload", "test.job", "succeeded")
    assert {rule for rule in rules() if rule not in usual} == set(more) - {more[1]}
    assert not any(drop(rule.kind, rule.job_type, rule.state) for rule in usual), "without it, all would stay for ever"
    assert set(usual) < set(rules())
    keep("work", 30)
    assert drop("work")
    assert set(usual) < set(rules()), "the defaults are back"


def test_of_two_operations_with_one_name_only_the_old_one_goes(tenants: tuple[str, str], superuser: Any) -> None:
    young = [pay(tenants[0], "a"), pay(tenants[1], "b")]
    age(superuser, [pay(tenants[1], "a")], days=400)
    run_round(superuser)
    names = {(claim.tenant_id, claim.operation_id) for claim in young}
    assert found(superuser, "payload", "payload_ref") == names
    run_round(superuser)
    assert found(superuser, "work_item", "operation_id") == names


def test_work_is_late_since_its_rule_was_made_shorter_and_other_changes_are_no_excuse(
    tenants: tuple[str, str], superuser: Any
) -> None:
    def days_late(operation: str) -> int:
        age(superuser, [pay(tenants[0], operation)], days=110)
        run_round(superuser)
        return int(superuser.execute("SELECT fencewatch.retention_overdue() / 86400").fetchone()[0])

    superuser.execute("UPDATE retention_rule SET set_at = set_at - interval '1000 days'")
    assert days_late("a") == 20
    keep("history", 10)
    assert days_late("b") == 20
    keep("work", 30, state="succeeded")
    assert days_late("c") == 0


def test_work_is_late_since_its_own_legal_hold_ended(tenants: tuple[str, str], superuser: Any) -> None:
    def days_late() -> int:
        run_round(superuser)
        return int(superuser.execute("SELECT fencewatch.retention_overdue() / 86400").fetchone()[0])

    superuser.execute("UPDATE retention_rule SET set_at = set_at - interval '1000 days'")
    olga = add_person("olga", *tenants, role="auditor")
    age(superuser, [pay(tenants[0], "a")], days=110)
    hold(olga, superuser, tenants[0])
    assert days_late() == 0
    lift_holds(olga)
    assert days_late() == 0
    superuser.execute("UPDATE legal_hold SET lifted_at = lifted_at - interval '5 days'")
    assert days_late() == 5
    age(superuser, [pay(tenants[1], "b")], days=110)
    assert days_late() == 20


def test_a_rule_that_stays_as_it_was_begins_no_new_round(tenants: tuple[str, str], superuser: Any) -> None:
    keep("work", 30, state="succeeded")
    tasks.retain()
    age(superuser, [pay(tenants[0], "a")], days=40)
    assert not keep("work", 30, state="succeeded")
    tasks.retain()
    assert left(superuser, "tombstone") == []
    assert keep("work", 31, state="succeeded")
    tasks.retain()
    assert left(superuser, "tombstone") == ["test.job"]


def test_the_counts_of_the_last_round_stay_until_the_next_one_has_ended(
    tenants: tuple[str, str], superuser: Any
) -> None:
    for number in range(30):
        enqueue(tenants[0], str(number), payload_ref="x" * 900)
    claims = protocol.claim(job_type="test.job", worker="host/1/aaaa", limit=30)
    for claim in claims:
        protocol.complete(claim, outcome_code="done")
    counts = "SELECT items FROM retention_count WHERE NOT under_way"
    run_round(superuser)
    steps = []
    superuser.execute("UPDATE retention_round SET began_at = '-infinity'")
    with connections["keeper"].cursor() as cursor:
        while not steps or not steps[-1][0]:
            cursor.execute("SELECT is_over FROM fencewatch.retire(1, false)")
            steps.append((cursor.fetchone()[0], superuser.execute(counts).fetchall()))
    assert len(steps) > 5
    assert {found for _, (found,) in steps} == {(30,)}
