"""Accounts that one human could control count as one person, until somebody independent confirms them."""

from typing import Any

import pytest
from django.conf import settings

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.retention import erasures
from fencewatch.workitems.states import State
from tests.factories import batches, failovers
from tests.factories.administrators import NORTH, SOUTH, add_administrator, administer, tenant_digest
from tests.factories.items import add_job_type, make_item
from tests.factories.links import invite, invited, link_in, password_link, use, user_command
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.second_person import decide, request_verb


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_administrator("ada", None)


def why(one: Any, other: Any) -> str | None:
    """The reason why two accounts count as one person. It must not depend on their order."""
    sql = "SELECT fencewatch.why_one_person(%s, %s)"
    (found,) = {fetch_value(sql, [a.pk, b.pk], using="owner") for a, b in ((one, other), (other, one))}
    return found  # type: ignore[no-any-return]


def confirm(by: Any, user: Any) -> int:
    return signed_in(by).post(f"/people/{user.pk}/confirm/", {"reason": "video call"}).status_code


def reset(by: Any, user: Any) -> None:
    assert use(link_in(password_link(by, user).text)).status_code == 302
    user.refresh_from_db()


def test_ties_are_transitive_and_leave_other_accounts_alone(ada: Any) -> None:
    ben, cyd = add_person("ben", NORTH), add_person("cyd", NORTH)
    deputy = invited(ada, "deputy", None, role="administrator")
    noor = invited(deputy, "noor")
    password_link(deputy, ben)
    assert [why(ada, ben), why(ben, cyd), why(noor, ben)] == [None] * 3, "an unused link ties nobody"
    reset(deputy, ben)
    assert [why(ada, deputy), why(ada, noor), why(ada, ben)] == ["invited_or_reset"] * 3
    assert (why(noor, ben), why(noor, cyd)) == ("same_administrator", None)
    assert administer(deputy, "give", ada, ("operator", NORTH)) == "own_rights"
    assert administer(ada, "give", noor, ("auditor", NORTH)) == "applied"


def test_an_existing_account_is_tied_only_if_the_invitation_lets_it_in(ada: Any) -> None:
    colleague, stranger = add_person("colleague", SOUTH), add_person("stranger")
    for user in (colleague, stranger):
        assert use(invite(ada), client=signed_in(user)).status_code == 303
    assert (why(ada, colleague), why(ada, stranger)) == (None, "invited_or_reset")


def test_only_an_independent_administrator_confirms_and_a_reset_undoes_it(ada: Any, superuser: Any) -> None:
    noor, omar = invited(ada, "noor"), invited(ada, "omar")
    deputy, iris = invited(ada, "deputy", None, role="administrator"), add_administrator("iris", NORTH)
    assert [confirm(by, noor) for by in (ada, deputy, omar, add_administrator("sam", SOUTH))] == [403, 403, 403, 404]
    assert "You are not independent" in text(signed_in(ada).get(f"/people/{noor.pk}/"))
    shown = text(signed_in(iris).get(f"/people/{noor.pk}/"))
    assert ("Confirm as a separate person" in shown, "Invited by another administrator" in shown) == (True, True)
    assert why(noor, omar) == "same_administrator"
    assert confirm(iris, noor) == 303
    assert (why(noor, omar), why(noor, ada), why(omar, deputy)) == (None, "invited_or_reset", "same_administrator")
    reset(ada, noor)
    assert why(noor, omar) == "same_administrator"
    user_command("confirm", "noor", "--reason", "met in person")
    assert (why(noor, omar), why(noor, ada)) == (None, None)
    audited = "SELECT verb, outcome FROM audit_entry WHERE verb LIKE 'person_%' ORDER BY entry_id"
    assert superuser.execute(audited).fetchall() == [
        *[("person_confirm", "refused")] * 2,
        ("person_confirm", "applied"),
        ("person_separate", "applied"),
    ]


def test_administrators_who_reset_each_other_are_one_person(ada: Any) -> None:
    iris = add_administrator("iris", None)
    reset(ada, iris)
    reset(iris, ada)
    assert why(ada, iris) == "invited_or_reset"
    assert {administer(a, "give", b, ("operator", NORTH)) for a, b in ((ada, iris), (iris, ada))} == {"own_rights"}


def test_every_two_person_rule_refuses_with_the_cause_and_the_way_out(ada: Any, superuser: Any) -> None:
    noor, omar = (invited(ada, name, None, role=["operator", "auditor"]) for name in ("noor", "omar"))
    add_job_type(target="D", max_attempts=1, settle_seconds=0, second_person=["verdict", "revoke"])
    make_item(State.CLAIMED, NORTH)
    request = request_verb(noor, "revoke", NORTH)
    batch = batches.preview(noor, "verdict", [make_item(State.UNKNOWN, NORTH, "op-2").op_digest])
    batches.start(noor, batch, verdict="cannot_tell")
    with operator_context(noor.pk, writes=True):
        erasure = erasures.preview(tenant_digest(SOUTH) or b"", None, key=settings.CONTEXT_KEY).erasure_id
        assert erasure
        assert erasures.start(erasure, reason="contract ended").outcome == "applied"
    with operator_context(omar.pk, writes=True):
        of_erasure = erasures.agree(erasure, reason="checked").because

    superuser.execute("CREATE OR REPLACE FUNCTION fencewatch.timeline() RETURNS bigint LANGUAGE sql RETURN 2")
    refusals = [
        decide(omar, request).because,
        batches.decide(omar, "agree_to_batch", batch).because,
        of_erasure,
        failovers.confirm(omar, failovers.propose(noor).failover_id).because,
    ]
    assert refusals == ["same_administrator"] * 4
    shown = text(signed_in(omar).get("/requests/"))
    assert "the same administrator invited or reset both accounts" in shown
    assert "have an independent administrator confirm one of you" in shown
    assert confirm(add_administrator("iris", None), omar) == 303
    assert decide(omar, request).outcome == "applied"
