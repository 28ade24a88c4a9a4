"""A request for a second person counts only for its own item, verb, state and fence."""

from typing import Any
from uuid import uuid4

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.operations import approvals
from fencewatch.workitems.operations.perform import perform_action
from fencewatch.workitems.states import State
from tests.factories.actions import EVIDENCE, act, reconcile_with, seen
from tests.factories.items import add_job_type, guard_off, make_item, row
from tests.factories.people import add_person
from tests.factories.second_person import ending_of, request_verb


@pytest.fixture
def items(similar_items: list[tuple[str, str]]) -> None:
    """Items that look the same, of a job type whose decisions need a second person."""
    add_job_type(second_person=["approve", "reject", "replace"])


@pytest.mark.parametrize(
    "change",
    [
        "state = 'unknown'",
        "fence = fence - 1",
        "payload_hash = sha256('other')",
        "verb = 'replace'",
        "expires_at = clock_timestamp()",
    ],
)
def test_a_request_counts_only_for_the_state_fence_payload_and_action_that_it_names(
    change: str, items: None, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    def alone(operation: str) -> str | None:
        return act(pia, "reject", row(tenants[0], operation)["op_digest"], seen(tenants[0], operation)).because

    request_verb(pia, "reject", tenants[0])
    assert (alone("op-1"), alone("op-2")) == ("second_person_asked", "second_person_needed")
    superuser.execute(f"UPDATE second_person_request SET {change}")
    assert alone("op-1") == "second_person_needed"


def test_a_request_about_an_item_that_has_changed_does_not_count_for_a_similar_item(
    items: None, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    request_verb(pia, "reject", tenants[0])
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET fence = fence + 1 WHERE operation_id = 'op-1'")
    assert act(pia, "reject", row(tenants[0])["op_digest"], seen(tenants[0])).because == "second_person_needed"


def test_the_items_own_job_type_decides_whether_an_action_needs_a_second_approver(
    items: None, pia: Any, tenants: tuple[str, str]
) -> None:
    add_job_type("test.other")
    other = make_item(State.QUARANTINED, tenants[0], "op-3", job_type="test.other")
    assert act(pia, "reject", row(tenants[0])["op_digest"], seen(tenants[0])).because == "second_person_needed"
    assert act(pia, "reject", other.op_digest, seen(tenants[0], "op-3")).outcome == "applied"


def test_a_person_who_declined_cannot_use_the_action_alone_in_the_same_transaction(
    items: None, pia: Any, paul: Any, tenants: tuple[str, str]
) -> None:
    request, digest, seen_item = request_verb(pia, "reject", tenants[0]), row(tenants[0])["op_digest"], seen(tenants[0])
    with operator_context(paul.pk, writes=True):
        assert approvals.decide(request, "decline", reason="not yet", token=uuid4()).outcome == "applied"
        assert perform_action("reject", digest, seen_item).because == "second_person_needed"
    assert row(tenants[0])["state"] == "quarantined"


def test_the_log_names_the_person_who_asked_for_this_action_on_this_item(
    items: None, pia: Any, paul: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    petra = add_person("petra", tenants[0], role="approver")
    asked = {("reject", "op-1"): pia, ("replace", "op-1"): paul, ("reject", "op-2"): petra}
    for (verb, operation), person in asked.items():
        request_verb(person, verb, tenants[0], operation)

    def end(ended_as: str) -> None:
        superuser.execute(
            "UPDATE second_person_request SET ended_at = clock_timestamp(), ended_as = %s, ended_xid ="
            " pg_current_xact_id()",
            [ended_as],
        )

    def named() -> list[int | None]:
        return [
            superuser.execute(
                "SELECT fencewatch.asked_by(%s, %s)", [verb, row(tenants[0], operation)["op_digest"]]
            ).fetchone()[0]
            for verb, operation in asked
        ]

    with superuser.transaction():
        end("agreed")
        assert named() == [person.pk for person in asked.values()]
    assert named() == [None] * 3, "an agreement counts within its own transaction"
    with superuser.transaction():
        end("declined")
        assert named() == [None] * 3


@pytest.mark.parametrize(
    ("change", "ended_as"),
    [
        ("expires_at = clock_timestamp()", "expired"),
        ("fence = fence - 1", "overtaken"),
        ("state = 'unknown'", "overtaken"),
    ],
)
def test_a_new_request_ends_only_the_outdated_request_before_it(
    change: str, ended_as: str, items: None, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    first, *others = (
        request_verb(pia, verb, tenants[0], operation)
        for verb, operation in (("reject", "op-1"), ("replace", "op-1"), ("reject", "op-2"))
    )
    superuser.execute(f"UPDATE second_person_request SET {change}")
    again = request_verb(pia, "reject", tenants[0])
    assert ending_of(superuser, first) == (ended_as, None)
    assert [ending_of(superuser, other) for other in (*others, again)] == [(None, None)] * 3
    assert superuser.execute("SELECT count(*) FROM second_person_request").fetchone() == (4,)


def test_a_request_is_written_only_if_the_item_is_unchanged_and_no_request_waits(
    items: None, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    """The item may change, or another person may ask, after the item was read."""
    request_verb(pia, "reject", tenants[0])

    def is_written(verb: str, seen_before: str = "{}") -> bool:
        (written,) = superuser.execute(
            "SELECT fencewatch.open_request(jsonb_populate_record(NULL::fencewatch.press, to_jsonb(t) ||"
            " jsonb_build_object("
            " 'item', t.op_digest, 'person', t.user_id, 'subject', %s::text, 'given', '{}'::jsonb, 'why',"
            " 'x') || %s::jsonb))"
            " FROM action_token t WHERE t.verb = 'request'",
            [verb, seen_before],
        ).fetchone()
        return bool(written)

    assert not is_written("reject")
    assert not is_written("approve", '{"seen_fence": 0}')
    assert not is_written("approve", '{"seen_state": "unknown"}')
    assert is_written("approve")


@pytest.mark.parametrize(
    "other",
    [
        "redrove = false",
        "item_id = %(item)s, ended_as = 'expired', verdict = NULL",
        "item_id = %(item)s, fence = fence - 1",
    ],
    ids=["another item", "no answer", "another fence"],
)
def test_a_request_lasts_as_long_as_the_answer_about_its_own_item(
    other: str, ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type("test.other", answer_valid_seconds=7200)
    add_job_type(target="D", max_attempts=1, ceiling=2, settle_seconds=0, answer_valid_seconds=3600)
    for operation in ("op-1", "op-2"):
        claim = make_item(State.UNKNOWN, tenants[0], operation)
        seen_item = seen(tenants[0], operation)
        act(ada, "verdict", claim.op_digest, seen_item, verdict="did_not_happen", evidence=EVIDENCE)
    item = {"item": row(tenants[0])["item_id"]}
    superuser.execute(
        "UPDATE reconcile_run SET asked_at = asked_at - interval '1000 seconds' WHERE item_id = %(item)s", item
    )
    superuser.execute(f"UPDATE reconcile_run SET {other} WHERE item_id <> %(item)s", item)
    request = request_verb(ada, "redrive", tenants[0])
    (left,) = superuser.execute(
        "SELECT extract(epoch FROM expires_at - clock_timestamp()) FROM second_person_request WHERE request_id = %s",
        [request],
    ).fetchone()
    assert 2000 < left <= 2600


def test_the_schedule_waits_for_a_request_about_this_item_under_this_fence(
    items: None, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    request_verb(pia, "reject", tenants[0])
    item, other = row(tenants[0]), row(tenants[0], "op-2")

    def waits(item_id: int, fence: int) -> bool:
        (found,) = superuser.execute("SELECT fencewatch.request_waits(%s, %s)", [item_id, fence]).fetchone()
        return bool(found)

    assert waits(item["item_id"], item["fence"])
    assert not waits(other["item_id"], item["fence"])
    assert not waits(item["item_id"], item["fence"] + 1)
    superuser.execute("UPDATE second_person_request SET expires_at = clock_timestamp()")
    assert not waits(item["item_id"], item["fence"])


def test_a_verdict_against_the_systems_answer_about_this_item_needs_two_persons(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(settle_seconds=0)
    claims = [make_item(State.UNKNOWN, tenants[0], operation) for operation in ("op-1", "op-2")]
    reconcile_with(ada, claims[1], "did_not_happen")
    reconcile_with(ada, claims[0], "cannot_tell")
    assert act(ada, "verdict", claims[1].op_digest, seen(tenants[0], "op-2")).because == "second_person_needed"
    assert act(ada, "verdict", claims[0].op_digest, seen(tenants[0])).outcome == "applied"
    superuser.execute("UPDATE reconcile_run SET started_at = started_at - interval '1 hour'")
    reconcile_with(ada, claims[1], "cannot_tell")
    assert act(ada, "verdict", claims[1].op_digest, seen(tenants[0], "op-2")).outcome == "applied"
