"""An invited or reset account is a second approver once somebody independent has confirmed it."""

import re
from collections.abc import Callable
from typing import Any

import pytest
from django.conf import settings

from fencewatch.dashboard.people import links
from fencewatch.dashboard.people.access import operator_context
from fencewatch.dashboard.people.signed_calls import signed_call
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.features.retention import erasures
from fencewatch.workitems.operations.same_person import ONE_PERSON
from fencewatch.workitems.states import State
from tests.factories import batches, failovers, second_factor
from tests.factories.administrators import NORTH, SOUTH, add_administrator, administer, tenant_digest
from tests.factories.items import add_job_type, make_item
from tests.factories.links import (
    confirm,
    invite,
    invited,
    just_signed_in,
    password_link,
    reset_password,
    use,
    user_command,
    why,
    works,
)
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.second_person import decide, request_verb

UNCONFIRMED, OWN_WORD = "invited_or_reset", "same_administrator"
ASK_AGAIN = [*["requester_may_no_longer"] * 3, "proposer_may_no_longer"]
WAITING = "/people/confirm/"


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_administrator("ada", None)


@pytest.fixture
def iris(tenants: tuple[str, str]) -> Any:
    return add_person("iris", None, role="auditor")


def page_of(reader: Any, user: Any) -> Any:
    return signed_in(reader).get(f"/people/{user.pk}/confirm/")


def request_everything(first: Any, second: Any, superuser: Any) -> Callable[[], list[str | None]]:
    """Ask for each kind of approval as `first`. The result approves them all as `second`, and returns the codes."""
    add_job_type(target="D", max_attempts=1, settle_seconds=0, second_person=["verdict", "revoke"])
    make_item(State.CLAIMED, NORTH)
    request = request_verb(first, "revoke", NORTH)
    batch = batches.preview(first, "verdict", [make_item(State.UNKNOWN, NORTH, "op-2").op_digest])
    batches.start(first, batch, verdict="cannot_tell")
    with operator_context(first.pk, writes=True):
        erasure = erasures.preview(tenant_digest(SOUTH) or b"", None, key=settings.CONTEXT_KEY).erasure_id
        assert erasure
        assert erasures.start(erasure, reason="contract ended").outcome == "applied"
    superuser.execute("CREATE OR REPLACE FUNCTION fencewatch.timeline() RETURNS bigint LANGUAGE sql RETURN 2")
    failover = failovers.propose(first).failover_id

    def refusals() -> list[str | None]:
        with operator_context(second.pk, writes=True):
            of_erasure = erasures.agree(erasure, reason="checked").because
        return [
            of_erasure,
            batches.decide(second, "agree_to_batch", batch).because,
            decide(second, request).because,
            failovers.confirm(second, failover).because,
        ]

    return refusals


@pytest.mark.parametrize("invitee_requests", [False, True])
def test_every_two_person_rule_refuses_an_unconfirmed_account_on_either_side(
    ada: Any, iris: Any, superuser: Any, invitee_requests: bool
) -> None:
    olga = add_person("olga", None)
    add_membership(user_id=olga.pk, tenant_id=None, role="auditor")
    noor = invited(ada, "noor", None, role=["operator", "auditor"])  # olga may have opened the link, signed out
    first, second = (noor, olga) if invitee_requests else (olga, noor)
    refusals = request_everything(first, second, superuser)
    assert refusals() == [UNCONFIRMED] * 4
    assert ONE_PERSON[UNCONFIRMED].partition(",")[2][:60] in text(signed_in(second).get("/requests/"))
    assert ['id="unconfirmed"' in signed_in(one).get("/requests/").text for one in (noor, olga)] == [True, False]
    assert confirm(olga, noor) == 303
    assert refusals() == [OWN_WORD] * 4
    assert confirm(iris, noor) == 303
    assert refusals() == (ASK_AGAIN if invitee_requests else [None] * 4)


def test_what_an_invitee_requests_after_the_confirmation_is_approved(ada: Any, iris: Any, superuser: Any) -> None:
    olga = add_person("olga", None)
    add_membership(user_id=olga.pk, tenant_id=None, role="auditor")
    noor = invited(ada, "noor", None, role=["operator", "auditor"])
    assert confirm(iris, noor) == 303
    refusals = request_everything(noor, olga, superuser)
    user_command("confirm", "noor", "--reason", "met in person")  # a further confirmation voids nothing
    assert refusals() == [None] * 4


@pytest.mark.parametrize("by_reset", [False, True])
def test_a_confirmation_does_not_cover_what_an_earlier_holder_requested(
    ada: Any, iris: Any, superuser: Any, by_reset: bool
) -> None:
    for role in ("operator", "auditor"):
        add_membership(user_id=ada.pk, tenant_id=None, role=role)
    noor = invited(ada, "noor", None, role=["operator", "auditor"])  # ada opens the link herself
    refusals = request_everything(noor, ada, superuser)
    if by_reset:  # and only then passes the account on, by a link or by telling the password
        reset_password(ada, noor)
    assert (confirm(iris, noor), why(ada, noor)) == (303, None)
    assert refusals() == ASK_AGAIN


def test_two_invitees_of_one_administrator_count_once_an_auditor_confirms_both(ada: Any, iris: Any) -> None:
    noor, omar = invited(ada, "noor"), invited(ada, "omar")
    assert confirm(iris, noor) == 303
    assert (why(noor, omar), why(noor, ada)) == (UNCONFIRMED, None)
    assert confirm(iris, omar) == 303
    assert why(noor, omar) is None


def test_nobodys_own_confirmation_counts_for_them(ada: Any, iris: Any) -> None:
    noor = invited(ada, "noor", None, role="auditor")  # iris may have been handed the link
    assert "Confirm this account" in page_of(iris, noor).text
    assert [confirm(iris, noor), confirm(iris, noor), confirm(noor, noor)] == [303, 303, 403]
    assert ["Confirm this account" in page_of(one, noor).text for one in (iris, ada)] == [False, True]
    omar = invited(ada, "omar")
    assert confirm(noor, omar) == 303
    assert (why(iris, noor), why(iris, omar)) == (OWN_WORD, OWN_WORD)
    assert confirm(iris, omar) == 403, "noor and iris would be two confirmers"
    assert confirm(ada, noor) == 303, "the inviter may add a confirmation, though not give the first"
    assert (why(iris, noor), why(iris, omar), why(noor, omar)) == (None, None, OWN_WORD)


def test_a_chain_of_invitations_confirms_nobody(ada: Any, iris: Any) -> None:
    ben = invited(ada, "ben", None, role="administrator")
    cyd = invited(ben, "cyd", None, role="administrator")
    chain = (ada, ben, cyd)
    assert {confirm(by, user) for by in chain for user in chain} == {403}
    assert {administer(by, "give", ada, ("operator", NORTH)) for by in (ben, cyd)} == {"own_rights"}
    assert administer(ada, "give", cyd, ("auditor", NORTH)) == "applied"
    assert confirm(iris, cyd) == 403, "iris may hold ben, and so have invited cyd"
    assert "That account comes first" in text(page_of(iris, cyd))
    assert [confirm(iris, ben), confirm(iris, cyd), confirm(ben, cyd)] == [303, 403, 403]
    assert confirm(ada, cyd) == 403, "ada may have held ben when he invited cyd"
    assert confirm(ada, invited(ben, "dan")) == 303


def test_a_link_ends_when_its_makers_account_may_have_changed_hands(ada: Any, iris: Any) -> None:
    ben = invited(ada, "ben", None, role="administrator")
    early = invite(ben)  # ada may hold ben's account
    assert (works(early), confirm(iris, ben), works(early)) == (True, 303, False)
    late = invite(ben)
    assert works(late)
    reset_password(ada, ben)
    assert not works(late)


def test_an_unconfirmed_auditor_confirms_nobody(ada: Any) -> None:
    noor, ben = invited(ada, "noor", None, role="auditor"), add_person("ben", NORTH)
    omar = invited(add_administrator("sam", None), "omar")
    assert [confirm(noor, omar), confirm(noor, ben)] == [403, 403]


def test_a_reset_needs_a_new_confirmation(ada: Any, iris: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    ben, cyd = add_person("ben", NORTH), add_person("cyd", NORTH)
    password_link(ada, ben)
    assert why(ben, cyd) is None, "an unused link changes nothing"
    reset_password(ada, ben)
    assert (why(ben, cyd), confirm(ada, ben), confirm(iris, ben), why(ben, cyd)) == (UNCONFIRMED, 403, 303, None)
    second_factor.set_clock(monkeypatch)
    second_factor.set_up(ben)
    assert just_signed_in(ada).post(f"/people/{ben.pk}/second-factor/", {"reason": "lost"}).status_code == 303
    assert why(ben, cyd) == UNCONFIRMED
    user_command("confirm", "ben", "--reason", "met in person")
    assert [why(ben, other) for other in (ada, cyd, iris)] == [None] * 3


def test_an_administrator_gains_no_confirmer_by_resetting_one(ada: Any, iris: Any) -> None:
    noor, omar = invited(ada, "noor"), invited(ada, "omar")
    assert confirm(iris, noor) == 303
    reset_password(ada, iris)
    assert confirm(iris, omar) == 403
    assert why(ada, noor) is None, "what iris confirmed before still counts"


def test_a_confirmation_covers_no_reset_after_the_page_was_opened(ada: Any, iris: Any) -> None:
    noor = invited(ada, "noor")
    (seen,) = re.findall(r'name="seen" value="(\d+)"', page_of(iris, noor).text)
    reset_password(ada, noor)
    assert (confirm(iris, noor, seen=seen), why(ada, noor)) == (409, UNCONFIRMED)
    (seen,) = re.findall(r'name="seen" value="(\d+)"', page_of(iris, noor).text)
    assert [confirm(iris, noor, seen="x"), confirm(iris, noor, reason=" "), confirm(iris, noor, seen=seen)] == [
        422,
        422,
        303,
    ]


def test_an_account_from_the_shell_stays_confirmed_when_it_accepts_an_invitation(ada: Any) -> None:
    colleague, newcomer = add_person("colleague", SOUTH), add_person("newcomer")
    noor = invited(ada, "noor")
    for user in (colleague, newcomer, noor):
        assert use(invite(ada), client=signed_in(user)).status_code == 303
    assert [why(ada, user) for user in (colleague, newcomer, noor)] == [None, None, UNCONFIRMED]


def test_a_projects_account_that_an_administrator_lets_in_is_unconfirmed(ada: Any, superuser: Any) -> None:
    added, accepted, of_shell = (add_person(name) for name in ("added", "accepted", "of-shell"))
    client, link = signed_in(accepted), invite(ada)
    superuser.execute("UPDATE auth_user SET host_table = 'public.staff', host_id = id WHERE id <> %s", [ada.pk])
    assert use(link, client=client).status_code == 303
    assert administer(ada, "give", added, ("operator", NORTH), ("auditor", NORTH)) == "applied"
    add_membership(user_id=of_shell.pk, tenant_id=NORTH, role="viewer")
    assert administer(ada, "take", of_shell, ("viewer", NORTH)) == "applied"
    assert administer(ada, "give", of_shell, ("operator", NORTH)) == "applied"
    assert [why(ada, user) for user in (added, accepted, of_shell)] == [UNCONFIRMED, UNCONFIRMED, None]


def test_administrators_who_reset_each_other_give_each_other_nothing(ada: Any) -> None:
    sam = add_administrator("sam", None)
    reset_password(ada, sam)
    reset_password(sam, ada)
    assert why(ada, sam) == UNCONFIRMED
    assert {administer(a, "give", b, ("operator", NORTH)) for a, b in ((ada, sam), (sam, ada))} == {"own_rights"}


def test_a_reviewer_does_not_count_a_strangers_unconfirmed_account_as_their_own(ada: Any, iris: Any) -> None:
    add_membership(user_id=ada.pk, tenant_id=None, role="auditor")
    invited(ada, "noor")
    sql = "SELECT (fencewatch.review_figures(to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM')) -> 0 ->> 'own_entries')::int"
    own = []
    for reviewer in (ada, iris):
        with operator_context(reviewer.pk):
            own.append(fetch_value(sql, using="default"))
    assert own == [3, 0], "the invitation, its use and its role"


def test_an_invitation_names_its_person_and_the_log_keeps_that(ada: Any, iris: Any, superuser: Any) -> None:
    noor = invited(ada, "n", label="Noor <Haddad>")
    named = "SELECT verb, subject ->> 'invited' FROM audit_entry WHERE verb LIKE 'invitation%' ORDER BY entry_id"
    assert superuser.execute(named).fetchall() == [(f"invitation_{one}", "Noor <Haddad>") for one in ("create", "use")]
    assert "Noor &lt;Haddad&gt;" in page_of(iris, noor).text
    with operator_context(ada.pk, writes=True):
        asked = {"kind": "invitation", "roles": ["viewer"], "tenants": [None], "reason": "why", "label": " "}
        assert signed_call("make_link", asked, user_id=ada.pk) == ("person_missing",)
        assert links.open_links() == []


def test_an_auditor_sees_and_confirms_only_the_accounts_of_their_tenants(ada: Any, superuser: Any) -> None:
    ines = add_person("ines", NORTH, role="auditor")
    noor, sam = invited(ada, "noor"), invited(ada, "sam", SOUTH)
    both = invited(ada, "both", NORTH, SOUTH, label="written for the south")
    client = signed_in(ines)
    assert re.search(rf'href="{WAITING}"[^>]*>People <span class="to-decide"><b>2<', client.get("/audit/").text)
    assert re.findall(r'/confirm/" data-row>(\w+)', client.get(WAITING).text) == ["both", "noor"]
    assert [page_of(ines, one).status_code for one in (noor, both, sam, ada)] == [200, 200, 404, 404]
    assert client.get(f"/people/{2**63}/confirm/").status_code == 404
    assert ["written for the south" in page_of(one, both).text for one in (ada, ines)] == [True, False]
    assert [" by ada," in text(page_of(one, noor)) for one in (ada, ines)] == [True, True]
    assert [confirm(ines, one) for one in (sam, both, noor)] == [404, 403, 303]
    assert (client.get("/people/").status_code, client.get(f"/people/{noor.pk}/").status_code) == (403, 403)
    assert (confirm(add_person("olga", None), sam), signed_in(noor).get(WAITING).status_code) == (403, 403)
    audited = "SELECT outcome, actor FROM audit_entry WHERE verb = 'person_confirm' AND NOT subject ? 'copy_of'"
    assert superuser.execute(f"{audited} ORDER BY entry_id").fetchall() == [("refused", ines.pk), ("applied", ines.pk)]


def test_the_only_administrator_is_told_the_way(ada: Any) -> None:
    iris, noor = invited(ada, "iris", None, role="auditor"), invited(ada, "noor")
    assert text(signed_in(ada).get("/people/")).count("Not confirmed") == 2
    assert "fencewatch user confirm iris" in text(signed_in(ada).get(f"/people/{iris.pk}/"))
    user_command("confirm", "iris", "--reason", "met in person")
    assert 'id="no-confirmer"' not in signed_in(ada).get(f"/people/{noor.pk}/").text
    assert (confirm(iris, noor), why(ada, noor), why(ada, iris)) == (303, None, None)


def test_an_inviter_of_another_tenant_is_not_named(tenants: tuple[str, str]) -> None:
    sam, ines = add_administrator("sam", SOUTH), add_person("ines", NORTH, role="auditor")
    noor = invited(sam, "noor", SOUTH)
    add_membership(user_id=noor.pk, tenant_id=NORTH, role="viewer")
    assert [" by sam," in text(page_of(one, noor)) for one in (sam, ines)] == [True, False]
