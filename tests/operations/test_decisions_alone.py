"""A decision about one request for a second person changes no other request."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from uuid import UUID, uuid4

import pytest

from fencewatch.workitems.operations.approvals import DECISIONS
from tests.factories.actions import NEW, audit_entries, check_payload_now
from tests.factories.administrators import let_end
from tests.factories.items import add_job_type, guard_off, row
from tests.factories.people import add_person
from tests.factories.second_person import decide, ending_of, request_verb


@pytest.fixture
def items(similar_items: list[tuple[str, str]]) -> None:
    """Items that look the same, of a job type whose decisions need a second person."""
    add_job_type(second_person=["approve", "reject", "replace"])


@pytest.fixture
def others(items: None, pia: Any, paul: Any, tenants: tuple[str, str]) -> None:
    """Two requests about the second item: one was declined, one waits."""
    assert decide(paul, request_verb(pia, "reject", tenants[0], "op-2"), "decline").outcome == "applied"
    request_verb(pia, "reject", tenants[0], "op-2")


@contextmanager
def no_other_changes(superuser: Any, request: UUID) -> Iterator[None]:
    """Check that no request but this one changes inside the block."""

    def others() -> Any:
        return superuser.execute(
            "SELECT r::text FROM second_person_request r WHERE request_id <> %s ORDER BY request_id", [request]
        ).fetchall()

    before = others()
    assert before
    yield
    assert others() == before


def test_an_unknown_kind_of_decision_is_refused(
    items: None, pia: Any, paul: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    request = request_verb(pia, "reject", tenants[0])
    answer = decide(paul, request, "postpone")
    assert (answer.outcome, answer.because) == ("refused", "no_such_request")
    assert ending_of(superuser, request) == (None, None)


def test_a_decision_about_a_missing_request_is_audited(paul: Any, superuser: Any) -> None:
    for decision in DECISIONS:
        assert decide(paul, uuid4(), decision).because == "no_such_request"
        assert [entry[2:4] for entry in audit_entries(superuser, decision)] == [("refused", "no_such_request")]


def test_a_new_request_does_not_change_an_ended_one(
    items: None, pia: Any, paul: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    request = request_verb(pia, "reject", tenants[0])
    decide(paul, request, "decline")
    request_verb(pia, "reject", tenants[0])
    assert ending_of(superuser, request) == ("declined", paul.pk)


def test_a_request_is_made_and_decided_while_another_item_is_locked(
    items: None, pia: Any, paul: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item WHERE operation_id = 'op-2' FOR UPDATE")
        assert decide(paul, request_verb(pia, "reject", tenants[0])).outcome == "applied"


@pytest.mark.parametrize("decision", DECISIONS)
def test_a_decision_ends_one_request(
    decision: str, others: None, pia: Any, paul: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    request = request_verb(pia, "reject", tenants[0])
    with no_other_changes(superuser, request):
        assert decide(pia if decision == "withdraw" else paul, request, decision).outcome == "applied"
    assert ending_of(superuser, request)[0] is not None
    assert row(tenants[0], "op-2")["state"] == "quarantined"


def test_a_request_of_somebody_who_may_no_longer_ask_can_be_declined(
    items: None, pia: Any, paul: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    request = request_verb(pia, "reject", tenants[0])
    let_end(superuser, pia)
    assert decide(paul, request, "decline").outcome == "applied"
    assert ending_of(superuser, request) == ("declined", paul.pk)


@pytest.mark.parametrize("moved", ["item", "request"])
def test_an_agreement_about_an_item_that_has_changed_does_not_count(
    moved: str, others: None, pia: Any, paul: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    request = request_verb(pia, "reject", tenants[0])
    if moved == "item":
        with guard_off(superuser):
            superuser.execute("UPDATE work_item SET fence = fence + 1 WHERE operation_id = 'op-1'")
    else:
        superuser.execute("UPDATE second_person_request SET state = 'unknown' WHERE request_id = %s", [request])
    with no_other_changes(superuser, request):
        answer = decide(paul, request)
    assert (answer.outcome, answer.because) == ("changed", "changed_meanwhile")
    assert ending_of(superuser, request) == ("overtaken", None), "no person decided about it"


def test_a_request_about_an_item_that_has_changed_can_be_declined(
    items: None, pia: Any, paul: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    request = request_verb(pia, "reject", tenants[0])
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET fence = fence + 1")
    assert decide(paul, request, "decline").outcome == "applied"
    assert ending_of(superuser, request) == ("declined", paul.pk)


@pytest.mark.parametrize(
    ("decision", "operation", "because"),
    [
        ("agree", "order-4711", "reason_names_the_item"),
        ("decline", "order-4711", "reason_names_the_item"),
        ("withdraw", "order-4711", None),
        ("agree", "new", None),  # shorter than four characters, so it may be a common word
    ],
)
def test_the_reason_of_a_decision_about_a_replacement_does_not_name_the_new_operation(
    decision: str, operation: str, because: str | None, items: None, pia: Any, paul: Any, tenants: tuple[str, str]
) -> None:
    request = request_verb(pia, "replace", tenants[0], inputs={"operation": operation})
    person = pia if decision == "withdraw" else paul
    assert decide(person, request, decision, reason=f"seen as {operation.upper()}").because == because


@pytest.mark.parametrize(
    ("change", "because", "ends"),
    [
        ("checked_at = checked_at - interval '1 hour'", "no_fresh_check", None),
        ("reason = 'schema_invalid'", "not_understood", "overtaken"),
    ],
)
def test_a_refused_agreement_leaves_the_request_open_only_if_a_new_check_can_help(
    change: str,
    because: str,
    ends: str | None,
    others: None,
    pia: Any,
    paul: Any,
    tenants: tuple[str, str],
    superuser: Any,
) -> None:
    check_payload_now(pia, row(tenants[0])["op_digest"], tenants[0])
    request = request_verb(pia, "approve", tenants[0])
    superuser.execute(f"UPDATE payload_check SET {change}")
    with no_other_changes(superuser, request):
        answer = decide(paul, request)
    assert (answer.outcome, answer.because) == ("refused", because)
    assert ending_of(superuser, request)[0] == ends


def test_an_agreement_that_meets_a_locked_row_leaves_the_request_open(
    others: None, pia: Any, paul: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    request = request_verb(pia, "reject", tenants[0])
    superuser.execute(
        "CREATE FUNCTION public.locked() RETURNS trigger LANGUAGE plpgsql AS"
        " $$ BEGIN RAISE EXCEPTION 'locked' USING ERRCODE = 'lock_not_available'; END $$"
    )
    superuser.execute("CREATE TRIGGER locked BEFORE UPDATE ON work_item FOR EACH ROW EXECUTE FUNCTION public.locked()")
    try:
        with no_other_changes(superuser, request):
            assert decide(paul, request).outcome == "busy"
    finally:
        superuser.execute("DROP FUNCTION public.locked CASCADE")
    assert ending_of(superuser, request) == (None, None)
    assert decide(paul, request).outcome == "applied"


def test_an_agreed_replacement_gets_the_payload_that_was_stored_with_the_request(
    items: None, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    request = request_verb(pia, "replace", tenants[0])
    assert decide(add_person("sue", None, role="approver"), request).outcome == "applied"
    made = row(tenants[0], NEW["operation"])
    assert made["state"] == "queued"
    kept = superuser.execute("SELECT body FROM payload WHERE payload_ref = %s", [made["payload_ref"]]).fetchone()
    assert bytes(kept[0]) == b"{}"
