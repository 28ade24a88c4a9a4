"""Checks of and decisions about one payload change only the named item, not others that look the same."""

from typing import Any

import psycopg
import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.states import State
from tests.factories.actions import act, answer_check, check_payload_now, seen
from tests.factories.items import HASH, JOB_TYPE, add_job_type, claim_one, enqueue, guard_off, make_item, row
from tests.factories.people import add_person


@pytest.fixture
def sue() -> Any:
    """An approver of all tenants."""
    return add_person("sue", None, role="approver")


def press(person: Any, verb: str, key: tuple[str, str], **overrides: Any) -> tuple[str, str | None]:
    answer = act(person, verb, row(*key)["op_digest"], seen(*key, **overrides))
    return answer.outcome, answer.because


def checks(superuser: Any) -> list[tuple[Any, ...]]:
    """How each check ended, and its owner, in the order of their start."""
    return list(superuser.execute("SELECT ended_as, owner FROM payload_check ORDER BY check_id").fetchall())


def take(owner: str) -> int | None:
    with connections["reconciler"].cursor() as cursor:
        cursor.execute("SELECT check_id FROM fencewatch.take_check(%s, %s)", [[JOB_TYPE], owner])
        found = cursor.fetchone()
    return found and int(found[0])


def land(check_id: int, owner: str) -> bool:
    with connections["reconciler"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.land_check(%s, %s, NULL, %s, 2, '{}')", [check_id, owner, HASH])
        return bool(cursor.fetchone()[0])


@pytest.mark.parametrize("verb", ["approve", "reject", "replace"])
def test_a_decision_changes_one_item(
    verb: str, similar_items: list[tuple[str, str]], sue: Any, tenants: tuple[str, str]
) -> None:
    *others, chosen = similar_items
    check_payload_now(sue, row(*chosen)["op_digest"], *chosen)
    before = [row(*key) for key in others]
    assert press(sue, verb, chosen) == ("applied", None)
    assert [row(*key) for key in others] == before


def test_a_check_of_another_item_allows_no_approval(similar_items: list[tuple[str, str]], sue: Any) -> None:
    for key in similar_items[1:]:
        check_payload_now(sue, row(*key)["op_digest"], *key)
    assert press(sue, "approve", similar_items[0]) == ("refused", "no_fresh_check")


def test_a_check_of_other_bytes_allows_no_approval(
    similar_items: list[tuple[str, str]], sue: Any, superuser: Any
) -> None:
    check_payload_now(sue, row(*similar_items[0])["op_digest"], *similar_items[0])
    superuser.execute("UPDATE payload_check SET hash_found = sha256('other')")
    assert press(sue, "approve", similar_items[0]) == ("refused", "not_understood")


def test_an_outdated_form_replaces_nothing(similar_items: list[tuple[str, str]], sue: Any) -> None:
    before = row(*similar_items[0])
    for overrides in ({"fence": before["fence"] - 1}, {"state": "failed_terminal"}):
        assert press(sue, "replace", similar_items[0], **overrides) == ("changed", "changed_meanwhile")
    assert row(*similar_items[0]) == before


def test_one_person_may_replace_failed_items(tenants: tuple[str, str], sue: Any) -> None:
    """The effect of a failed claim is known, so no second person is needed."""
    add_job_type()
    for operation in ("op-1", "op-2"):
        enqueue(tenants[0], operation)
        claim = claim_one()
        protocol.begin(claim)
        protocol.fail(claim, outcome_code="refused")
    for operation in ("op-1", "op-2"):
        assert press(sue, "replace", (tenants[0], operation)) == ("applied", None)


def test_one_person_cannot_reject_if_the_job_type_needs_two(tenants: tuple[str, str], sue: Any) -> None:
    add_job_type(second_person=["reject"])
    make_item(State.QUARANTINED, tenants[0])
    assert press(sue, "reject", (tenants[0], "op-1")) == ("refused", "second_person_needed")
    assert row(tenants[0])["state"] == "quarantined"


def test_nobody_decides_about_a_payload_of_an_unknown_job_type(
    similar_items: list[tuple[str, str]], sue: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    make_item(State.FAILED_TERMINAL, tenants[0], "failed")
    check_payload_now(sue, row(*similar_items[0])["op_digest"], *similar_items[0])
    add_job_type("test.other")
    superuser.execute("DELETE FROM job_type WHERE name = %s", [JOB_TYPE])
    for verb, operation in (("approve", "op-1"), ("replace", "op-1"), ("replace", "failed")):
        assert press(sue, verb, (tenants[0], operation)) == ("refused", "unregistered")


def test_a_foreign_workers_claim_that_quarantined_an_item_uses_up_an_attempt(
    similar_items: list[tuple[str, str]], sue: Any, superuser: Any
) -> None:
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET stamping_fence = NULL")
        superuser.execute("UPDATE work_item SET attempts = 5 WHERE operation_id = 'op-2'")  # the ceiling
    for key in similar_items[:2]:
        check_payload_now(sue, row(*key)["op_digest"], *key)
    assert press(sue, "approve", similar_items[1]) == ("refused", "ceiling_reached")
    assert press(sue, "approve", similar_items[0]) == ("applied", None)
    found = row(*similar_items[0])
    assert (found["attempts"], found["unspent_attempts"], found["max_attempts"]) == (1, 0, 3)


def test_checks_of_several_items_do_not_affect_each_other(
    similar_items: list[tuple[str, str]], sue: Any, superuser: Any
) -> None:
    assert [press(sue, "check", key) for key in similar_items] == [("applied", None)] * 3
    assert press(sue, "check", similar_items[0]) == ("refused", "check_runs")
    assert superuser.execute("SELECT FROM audit_entry WHERE outcome_reason = 'check_runs'").rowcount == 1
    superuser.execute("UPDATE payload_check SET expires_at = clock_timestamp()")
    assert take("host/1/chk") is None, "the check has expired"
    assert press(sue, "check", similar_items[0]) == ("applied", None)
    assert checks(superuser) == [("expired", None), (None, None), (None, None), (None, None)]


def test_an_ended_check_stays_recorded_when_the_next_one_starts(
    similar_items: list[tuple[str, str]], sue: Any, superuser: Any
) -> None:
    check_payload_now(sue, row(*similar_items[0])["op_digest"], *similar_items[0])
    superuser.execute("UPDATE payload_check SET expires_at = clock_timestamp()")
    assert press(sue, "check", similar_items[0]) == ("applied", None)
    assert checks(superuser) == [("checked", "host/9/chk"), (None, None)]


def test_each_check_is_taken_with_the_payload_of_its_own_item(
    similar_items: list[tuple[str, str]], sue: Any, superuser: Any
) -> None:
    add_job_type("test.other")
    for key in similar_items:
        press(sue, "check", key)
    with connections["reconciler"].cursor() as cursor:

        def taken(job_type: str) -> list[tuple[str, str]]:
            cursor.execute("SELECT tenant_id, operation_id FROM fencewatch.take_check(%s, 'x')", [[job_type]])
            return list(cursor.fetchall())

        assert taken("test.other") == []
        assert [taken(JOB_TYPE) for _ in similar_items] == [[key] for key in similar_items]


def test_an_outdated_check_does_not_delay_the_others(
    similar_items: list[tuple[str, str]], sue: Any, superuser: Any
) -> None:
    for key in similar_items[:2]:
        press(sue, "check", key)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET fence = fence + 1 WHERE operation_id = 'op-1'")
    assert take("host/1/chk") is not None


def test_a_check_under_an_earlier_fence_does_not_block_a_new_one(
    similar_items: list[tuple[str, str]], sue: Any, superuser: Any
) -> None:
    assert press(sue, "check", similar_items[0]) == ("applied", None)
    superuser.execute("UPDATE payload_check SET fence = fence - 1")
    assert press(sue, "check", similar_items[0]) == ("applied", None)


def test_a_check_starts_only_under_the_present_fence_and_if_none_runs(
    similar_items: list[tuple[str, str]], superuser: Any
) -> None:
    """The item may change, or another check may start, after the item was read."""
    item = row(*similar_items[0])

    def is_started(fence: int) -> bool:
        (started,) = superuser.execute(
            "SELECT fencewatch.open_check(%s, %s, NULL)", [item["op_digest"], fence]
        ).fetchone()
        return bool(started)

    assert [is_started(item["fence"] - 1), is_started(item["fence"]), is_started(item["fence"])] == [False, True, False]


def test_only_the_process_that_took_a_check_can_answer_it(
    similar_items: list[tuple[str, str]], sue: Any, superuser: Any
) -> None:
    for key in similar_items[:2]:
        press(sue, "check", key)
    first, second = take("host/1/chk"), take("host/2/chk")
    assert first
    assert second not in (None, first)
    assert take("host/3/chk") is None
    assert not land(first, "host/2/chk")
    assert checks(superuser) == [(None, "host/1/chk"), (None, "host/2/chk")]
    assert land(first, "host/1/chk")
    assert not land(first, "host/1/chk"), "it ended"
    assert checks(superuser) == [("checked", "host/1/chk"), (None, "host/2/chk")]


def test_the_answer_of_one_check_does_not_end_another_of_the_same_process(
    similar_items: list[tuple[str, str]], sue: Any, superuser: Any
) -> None:
    for key in similar_items:
        press(sue, "check", key)
    first, *_ = (take("host/1/chk") for _ in similar_items)
    assert first
    assert land(first, "host/1/chk")
    assert checks(superuser) == [("checked", "host/1/chk"), (None, "host/1/chk"), (None, "host/1/chk")]


@pytest.mark.parametrize("is_taken", [False, True])
@pytest.mark.parametrize("moved", ["state = 'unknown'", "fence = fence + 1"])
def test_the_check_of_an_item_that_has_changed_does_not_count(
    moved: str, is_taken: bool, similar_items: list[tuple[str, str]], sue: Any, superuser: Any
) -> None:
    press(sue, "check", similar_items[0])
    check_id = take("host/1/chk") if is_taken else None
    with guard_off(superuser):
        superuser.execute(f"UPDATE work_item SET {moved} WHERE item_id = %s", [row(*similar_items[0])["item_id"]])
    if check_id is None:
        assert take("host/1/chk") is None
        return
    for key in similar_items[1:]:
        press(sue, "check", key)
    assert not land(check_id, "host/1/chk")
    assert checks(superuser) == [("overtaken", "host/1/chk"), (None, None), (None, None)]


def test_a_check_is_compared_with_the_payload_hash_of_its_own_item(
    similar_items: list[tuple[str, str]], sue: Any, superuser: Any
) -> None:
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET payload_hash = sha256(item_id::text::bytea)")
    for key in similar_items:
        press(sue, "check", key)
        assert answer_check(payload_hash=row(*key)["payload_hash"])
    assert superuser.execute("SELECT reason FROM payload_check").fetchall() == [(None,)] * 3


def test_a_check_that_found_no_payload_keeps_its_reason(
    similar_items: list[tuple[str, str]], sue: Any, superuser: Any
) -> None:
    press(sue, "check", similar_items[0])
    assert answer_check(reason="payload_missing", payload_hash=b"")
    assert superuser.execute("SELECT reason FROM payload_check").fetchone() == ("payload_missing",)


def test_a_replacement_gets_the_attempts_of_its_own_job_type(tenants: tuple[str, str], sue: Any) -> None:
    add_job_type(max_attempts=6, ceiling=6)  # more than every other job type
    failed = make_item(State.FAILED_TERMINAL, tenants[0])
    assert act(sue, "replace", failed.op_digest, seen(tenants[0]), operation_id="anew").outcome == "applied"
    assert row(tenants[0], "anew")["max_attempts"] == 6


def test_the_role_of_operator_actions_writes_only_for_the_tenants_of_its_context(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    enqueue(tenants[1])
    other = row(tenants[1])
    superuser.execute("SET ROLE fencewatch_actions")
    try:
        for statement, values in (
            (
                (
                    "INSERT INTO replacement (replaced_digest, new_digest, tenant_digest, by_person)"
                    " VALUES (%s, %s, %s, 1)"
                ),
                [other["op_digest"], other["op_digest"], other["tenant_digest"]],
            ),
            (
                (
                    "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type)"
                    " VALUES (%s, 'new', %s, 'replacement/1', %s)"
                ),
                [tenants[1], HASH, JOB_TYPE],
            ),
        ):
            with pytest.raises(psycopg.Error, match="row-level security"):
                superuser.execute(statement, values)
    finally:
        superuser.execute("RESET ROLE")
