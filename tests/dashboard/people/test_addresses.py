"""Addresses that the provider has not verified, their correction, and accounts that one user makes by signing in."""

from typing import Any

import pytest
from django.contrib.auth import get_user_model

from tests.factories.administrators import NORTH, SOUTH, add_administrator
from tests.factories.links import confirm, invited, why
from tests.factories.oidc import Mock, command
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.second_factor import proved

SHARED, MARK = "ines@example.org", "(not verified)"


@pytest.fixture
def ada(idp: Mock, tenants: tuple[str, str]) -> Any:
    command("group", "add", "ops", "operator", "--tenant", NORTH)
    return add_administrator("ada", None)


def signs_in(idp: Mock, name: str, **claims: Any) -> Any:
    idp.put(name, "ops", **claims)
    idp.browser(name)
    return get_user_model().objects.get(username=name)


def correct(by: Any, user: Any, email: str, reason: str = "a typing error") -> int:
    return proved(by).post(f"/people/{user.pk}/email/", {"email": email, "reason": reason}).status_code


def shown(reader: Any, user: Any) -> str:
    return text(signed_in(reader).get(f"/people/{user.pk}/"))


@pytest.mark.parametrize("claim", [False, "false"])
def test_an_unverified_address_is_marked_and_ties_nobody(idp: Mock, ada: Any, claim: Any) -> None:
    ines, omar = signs_in(idp, "ines", email=SHARED), signs_in(idp, "omar", email=SHARED, email_verified=claim)
    assert why(ines, omar) is None
    assert [f"{SHARED} {MARK}" in shown(ada, one) for one in (ines, omar)] == [False, True]
    assert text(signed_in(ada).get("/people/")).count(MARK) == 1
    signs_in(idp, "omar", email=SHARED, email_verified=True)
    assert (why(ines, omar), MARK in shown(ada, omar)) == ("same_email", False)
    signs_in(idp, "omar", email=SHARED, email_verified=claim)
    assert why(ines, omar) == "same_email", "nobody becomes a second approver by a change at the provider"


def test_an_administrator_corrects_an_address_that_an_earlier_release_kept(idp: Mock, ada: Any, superuser: Any) -> None:
    ines, omar = signs_in(idp, "ines", email=SHARED), signs_in(idp, "omar")
    superuser.execute("UPDATE auth_user SET email = %s WHERE id = %s", [SHARED, omar.pk])
    signs_in(idp, "omar", email=SHARED, email_verified=False)
    assert (why(ines, omar), MARK in shown(ada, omar)) == ("same_email", True)
    assert [correct(ada, omar, "no address"), correct(ada, omar, "", reason=" ")] == [422, 422]
    assert [correct(by, omar, "") for by in (ines, add_administrator("sam", SOUTH))] == [403, 404]
    assert correct(ada, omar, "omar@example.org") == 303
    signs_in(idp, "omar", email=SHARED, email_verified=False)
    assert (why(ines, omar), MARK in shown(ada, omar)) == (None, False)
    audited = superuser.execute(
        "SELECT actor, subject, reason, evidence FROM audit_entry JOIN audit_text USING (entry_id)"
        " WHERE verb = 'account_email' AND outcome = 'applied'"
    )
    assert audited.fetchall() == [
        (ada.pk, {"user_id": omar.pk}, "a typing error", f'From "{SHARED}" to "omar@example.org"')
    ]


def test_nobody_separates_their_own_accounts_by_correcting_an_address(ada: Any, superuser: Any) -> None:
    twin, sam = add_person("twin", NORTH), add_administrator("sam", None)
    superuser.execute("UPDATE auth_user SET email = %s WHERE id IN (%s, %s)", [SHARED, ada.pk, twin.pk])
    handed = invited(sam, "handed", None, role="administrator")  # ada may have been handed the link
    assert {correct(by, user, "") for by in (ada, handed) for user in (ada, twin)} == {403}
    assert confirm(ada, handed) == 303
    assert (correct(handed, twin, ""), why(ada, twin)) == (403, "same_email")
    assert (correct(sam, twin, ""), why(ada, twin)) == (303, None)


def test_a_confirmation_does_not_cover_an_account_that_its_holder_makes_later(idp: Mock, ada: Any) -> None:
    iris, noor, omar = add_person("iris", None, role="auditor"), invited(ada, "noor"), signs_in(idp, "omar")
    assert confirm(iris, noor) == 303
    later = signs_in(idp, "later")
    assert (why(noor, omar), why(noor, later)) == (None, "not_linked")
    assert "Not linked" in text(signed_in(iris).get(f"/people/{noor.pk}/confirm/"))
    assert (confirm(iris, noor), why(noor, later)) == (303, None)


def test_nobody_confirms_their_own_password_account_through_single_sign_on(idp: Mock, ada: Any) -> None:
    command("group", "add", "ops", "auditor", "--all-tenants")
    ben, twin, omar = add_person("ben", NORTH), signs_in(idp, "twin"), signs_in(idp, "omar")
    assert confirm(twin, invited(ada, "noor")) == 403, "twin may be ada"
    assert confirm(twin, ben) == 303
    assert (why(ben, twin), why(ben, omar)) == ("not_linked", None)
