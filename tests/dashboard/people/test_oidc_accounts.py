"""Accounts of single sign-on: rights from groups, their bounded life, linking, and passwords switched off."""

import re
from typing import Any

import pytest
from django.contrib.auth import get_user_model
from django.core.management.base import CommandError
from django.db import ProgrammingError, transaction
from django.test import Client, override_settings

from fencewatch.dashboard.people import identities, sign_in_flow, tokens
from fencewatch.dashboard.people.sign_in import by_password
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_row, fetch_value
from fencewatch.workitems.db.tenancy import add_membership
from tests.factories import second_factor
from tests.factories.account_page import add_token, browser, is_signed_in, secret_on
from tests.factories.items import add_job_type
from tests.factories.links import invited
from tests.factories.oidc import Mock, command
from tests.factories.people import PASSWORD, add_person
from tests.fixtures.cluster import TENANTS

NORTH, SOUTH = TENANTS
RIGHTS = """
SELECT r.name, r.place, r.from_group
  FROM (SELECT user_id, role, tenant_id, from_group, ends_at FROM membership
        UNION ALL SELECT user_id, 'team', team, from_group, ends_at FROM team_member) r (id, name, place, from_group, ends_at)
  JOIN auth_user u USING (id)
 WHERE u.username = %s AND in_force(r.ends_at)
"""
OPERATOR = ("operator", NORTH, "ops")


@pytest.fixture
def idp(idp: Mock, database: Any) -> Mock:
    """The provider, with ines, whose group makes her an operator."""
    command("group", "add", "ops", "operator", "--tenant", NORTH, "--reason", "They are on call.")
    idp.put("ines", "ops")
    return idp


def rights(name: str = "ines") -> set[tuple[Any, ...]]:
    return {tuple(row) for row in fetch_all(RIGHTS, [name], using="owner")}


def id_of(name: str) -> int:
    return get_user_model().objects.get(username=name).pk


def why_one(one: str, other: str) -> Any:
    return fetch_value("SELECT fencewatch.why_one_person(%s, %s)", [id_of(one), id_of(other)], using="owner")


def count(superuser: Any, verb: str) -> int:
    return int(superuser.execute("SELECT FROM audit_entry WHERE verb = %s", [verb]).rowcount)


def let_hours_pass(superuser: Any, hours: int) -> None:
    for table, column in (("oidc_identity", "valid_until"), ("membership", "ends_at")):
        superuser.execute(f"UPDATE {table} SET {column} = {column} - interval '{hours} hours'")


def test_each_sign_in_sets_the_rights_from_groups_and_leaves_those_given_by_hand(idp: Mock, superuser: Any) -> None:
    add_job_type(producer_team="billing")
    command("group", "add", "/finance/audit", "auditor", "--all-tenants")
    command("group", "add", "/finance/audit", "--team", "billing")
    idp.put("ines", "ops", "/finance/audit", "OPS", "unmapped")
    idp.browser("ines")
    assert rights() == {OPERATOR, ("auditor", None, "/finance/audit"), ("team", "billing", "/finance/audit")}
    entries = superuser.execute("SELECT FROM audit_entry").rowcount
    earlier = idp.browser("ines")
    assert superuser.execute("SELECT FROM audit_entry").rowcount == entries, "nothing changed"
    token = secret_on(add_token(earlier))
    add_membership(user_id=id_of("ines"), tenant_id=SOUTH, role="viewer")

    idp.put("ines", "ops")
    idp.browser("ines")
    assert rights() == {OPERATOR, ("viewer", SOUTH, None)}
    # The account has two tenants, and each gets a copy of the entry about the team.
    assert [count(superuser, verb) for verb in ("identity_link", "member_remove", "team_remove")] == [1, 1, 3]
    assert "Auditor" not in earlier.get("/account/").text
    assert token
    assert tokens.authenticate(token) is None


def test_without_a_role_nobody_gets_an_account_and_a_refusal_still_removes_rights(idp: Mock, superuser: Any) -> None:
    idp.put("stranger", "unmapped")
    assert "You have no role" in idp.sign_in(Client(), "stranger").text
    assert not superuser.execute("SELECT FROM auth_user").rowcount
    overage = {"groups": None, "_claim_names": {"groups": "src1"}, "_claim_sources": {"src1": {"endpoint": idp.url}}}
    for claims, words in (
        ({"groups": []}, "You have no role"),
        ({"groups": None}, "sent no claim"),
        ({"groups": {"ops": True}}, "not a list"),
        (overage, "more groups than"),
    ):
        idp.put("ines", "ops")
        idp.browser("ines")
        idp.put("ines", **claims)
        answer = idp.sign_in(Client(), "ines")
        assert (answer.status_code, words in answer.text, rights()) == (403, True, set()), claims


def test_groups_may_come_from_another_claim_and_from_userinfo(idp: Mock) -> None:
    idp.put("ines", roles=["ops"])
    idp.id_token = {"roles": None}
    with idp.settings(groups_claim="roles"):
        idp.browser("ines")
        assert rights() == {OPERATOR}
        idp.answers["/userinfo"] = {"sub": "somebody else"}
        assert idp.sign_in(Client(), "ines").status_code == 502


def test_removing_a_mapping_takes_at_once_what_no_other_group_gives(idp: Mock, superuser: Any) -> None:
    command("group", "add", "on-call", "operator", "--tenant", NORTH)
    idp.put("omar", "ops", "on-call")
    for name in ("ines", "omar"):
        idp.browser(name)
    assert [line.split()[0] for line in command("group", "list").splitlines()] == ["on-call", "ops"]
    command("group", "remove", "ops", "operator", "--tenant", NORTH)
    assert (rights(), len(rights("omar"))) == (set(), 1)
    assert [count(superuser, verb) for verb in ("group_add", "group_remove")] == [2, 1]
    for words, fault in (
        (("remove", "ops", "operator", "--tenant", NORTH), "no such mapping"),
        (("add", "ops", "operator", "--tenant", "nowhere"), "no such tenant"),
        (("add", "ops", "--team", "nobody"), "no such producer team"),
        (("add", "ops", "--all-tenants"), "either a role"),
        (("add", "o\nps", "viewer", "--all-tenants"), "printable"),
    ):
        with pytest.raises(CommandError, match=fault):
            command("group", *words)


def test_tokens_and_rights_from_groups_rest_until_the_next_sign_in(idp: Mock, superuser: Any) -> None:
    token = secret_on(add_token(idp.browser("ines"), days=30))
    local = tokens.make(user=add_person("ada", NORTH), label="cron", days=30)
    let_hours_pass(superuser, 23)
    assert (rights(), bool(tokens.authenticate(token))) == ({OPERATOR}, True)
    let_hours_pass(superuser, 1)
    assert fetch_value("SELECT fencewatch.forget_rights(10)", using="keeper") == 0
    assert (rights(), tokens.authenticate(token), bool(tokens.authenticate(local))) == (set(), None, True)
    idp.browser("ines")
    assert (rights(), bool(tokens.authenticate(token))) == ({OPERATOR}, True)


def test_a_resting_right_keeps_the_account_from_another_tenants_administrator(idp: Mock, superuser: Any) -> None:
    idp.browser("ines")
    add_membership(user_id=id_of("ines"), tenant_id=SOUTH, role="viewer")
    asked = [add_person("alma", SOUTH, role="administrator").pk, id_of("ines")]
    let_hours_pass(superuser, 24)
    assert fetch_value("SELECT fencewatch.account_refusal(%s, %s)", asked, using="owner") == "other_tenants"


def test_a_name_or_an_address_never_leads_into_an_existing_account(idp: Mock, superuser: Any) -> None:
    add_person("ada", SOUTH)
    superuser.execute("UPDATE auth_user SET email = 'ada@example.com'")
    idp.put("subject-1", "ops", preferred_username="Ada", email="ada@example.com", email_verified=True)
    assert "Signed in as ada-2" in idp.browser("subject-1").get("/account/").text
    assert (rights("ada"), rights("ada-2")) == ({("operator", SOUTH, None)}, {OPERATOR})
    idp.put("subject-1", "ops", preferred_username="renamed", email="other@example.com")
    assert "Signed in as ada-2" in idp.browser("subject-1").get("/account/").text
    assert why_one("ada", "ada-2") == "same_email"
    superuser.execute("UPDATE oidc_identity SET issuer = 'https://former.invalid'")
    assert "Signed in as renamed" in idp.browser("subject-1").get("/account/").text


def test_a_closed_account_stays_closed(idp: Mock, superuser: Any) -> None:
    idp.browser("ines")
    superuser.execute("UPDATE auth_user SET closed_at = clock_timestamp()")
    assert "Your account is closed" in idp.sign_in(Client(), "ines").text
    assert superuser.execute("SELECT is_active FROM auth_user").fetchall() == [(False,)]


def test_linking_keeps_the_account_and_ends_its_password_sessions_and_tokens(idp: Mock) -> None:
    token = tokens.make(user=add_person("ada", SOUTH), label="cron", days=1)
    here, there = browser(), browser()
    assert "Link your account" in here.get("/account/").text
    assert idp.link(here, "ines")["Location"] == "/account/"
    assert "Linked to 127.0.0.1" in here.get("/account/").text
    assert (is_signed_in(there), tokens.authenticate(token)) == (False, None)
    assert "Signed in as ada" in idp.browser("ines").get("/account/").text
    assert rights("ada") == {("operator", SOUTH, None), OPERATOR}
    assert idp.link(here, "ines").status_code == 409

    ada = get_user_model().objects.get()
    assert not ada.has_usable_password()
    ada.set_password(PASSWORD)
    ada.save()
    assert Client().post("/sign-in/", {"username": "ada", "password": PASSWORD}).status_code == 200


def test_linking_needs_a_recent_sign_in_on_both_sides(idp: Mock) -> None:
    add_person("ada", SOUTH)
    client = browser()
    idp.id_token = {"auth_time": 1}
    assert idp.link(client, "ines").status_code == 403
    session = client.session
    session[sign_in_flow.PROOF] = {"method": "password", "at": 1}
    session.save()
    assert client.post("/account/link/")["Location"].startswith("/sign-in/confirm/")
    assert "Refresh" not in client.get("/account/link/")
    assert not identities.is_linked(id_of("ada"))


def test_one_human_with_a_password_account_and_an_identity_is_one_person(idp: Mock, superuser: Any) -> None:
    add_person("ada", NORTH)
    idp.put("omar", "ops")
    former, _ = idp.browser("ines"), idp.browser("omar")
    assert (why_one("ada", "ines"), why_one("ada", "omar"), why_one("ines", "omar")) == (
        "not_linked",
        "not_linked",
        None,
    )
    idp.link(browser(), "ines")
    assert (is_signed_in(former), rights("ines")) == (False, set())
    assert why_one("ada", "omar") is None
    superuser.execute("SELECT separate_account(%s)", [id_of("ines")])
    assert why_one("ada", "ines") == "same_account", "ada cannot approve what she requested as ines"

    assert "ada" in command("identity", "list")
    command("identity", "unlink", "ada", "--reason", "A test.")
    assert (rights("ada"), count(superuser, "identity_unlink")) == ({("operator", NORTH, None)}, 2)
    superuser.execute("SELECT separate_account(%s)", [id_of("ada")])
    idp.browser("ines")
    assert why_one("ada", "ines-2")
    with pytest.raises(CommandError, match="no linked account"):
        command("identity", "unlink", "ada")


def test_linking_takes_no_identity_from_an_account_with_roles_of_its_own(idp: Mock) -> None:
    add_person("ada", NORTH)
    idp.browser("ines")
    add_membership(user_id=id_of("ines"), tenant_id=SOUTH, role="approver")
    assert idp.link(browser(), "ines").status_code == 409
    assert (identities.is_linked(id_of("ines")), identities.is_linked(id_of("ada"))) == (True, False)


def test_neither_database_role_of_the_dashboard_can_give_a_right(idp: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[tuple[str, Any]] = []

    def recorded(sql: str, given: Any, *, using: str) -> Any:
        calls.append((sql, given))
        return fetch_row(sql, given, using=using)

    monkeypatch.setattr(identities, "fetch_row", recorded)
    idp.browser("ines")
    call, (request, signature) = next(one for one in calls if "oidc_sign_in" in one[0])
    for given in ([request, signature], [request, b""], [request, None]):
        assert fetch_row(call, given, using="accounts") == (None, "not_signed")
    for alias, sql in (
        ("default", "SELECT fencewatch.oidc_sign_in('{}', '')"),
        ("default", "SELECT FROM fencewatch.oidc_identity"),
        *(
            (alias, sql)
            for alias in ("default", "accounts")
            for sql in (
                "SELECT fencewatch.map_group('ops', NULL, 'approver', NULL)",
                "SELECT fencewatch.unlink_identity(1)",
                "INSERT INTO fencewatch.group_mapping (group_name, role) VALUES ('ops', 'approver')",
                "UPDATE fencewatch.oidc_identity SET valid_until = 'infinity'",
            )
        ),
    ):
        with pytest.raises(ProgrammingError, match="permission denied"), transaction.atomic(using=alias):
            execute(sql, using=alias)


def test_with_passwords_off_only_single_sign_on_lets_in(idp: Mock) -> None:
    add_person("ada", NORTH)
    earlier = browser()
    assert all(one in Client().get("/sign-in/?next=/work/").text for one in ('type="password"', "oidc/?next=/work/"))
    with override_settings(PASSWORDS=False):
        assert 'type="password"' not in Client().get("/sign-in/").text
        client = Client()
        assert client.post("/sign-in/", {"username": "ada", "password": PASSWORD}).status_code == 200
        assert (is_signed_in(client), is_signed_in(earlier)) == (False, False)
        with pytest.raises(CommandError, match="passwords are switched off"):
            by_password(username="ada", password=PASSWORD)
        assert is_signed_in(idp.browser("ines"))
        link = command("user", "sign-in-link", "ada", "--reason", "The provider is down.")
        form = client.post("/link/", {"secret": link.rpartition("#")[2].strip()}, follow=True)
        client.post("/link/", {"link": re.findall(r'name="link" value="(\d+)"', form.text)[0]})
        assert is_signed_in(client)


def test_a_second_factor_is_skipped_neither_by_single_sign_on_nor_by_linking(
    idp: Mock, monkeypatch: pytest.MonkeyPatch
) -> None:
    second_factor.set_clock(monkeypatch)
    app = second_factor.set_up(None, idp.browser("ines"))
    client = Client()
    assert (idp.sign_in(client, "ines")["Location"], is_signed_in(client)) == (second_factor.CODE, False)
    client.post(second_factor.CODE, {"code": app.recovery_codes[0]})
    assert is_signed_in(client)
    add_person("ada", SOUTH)
    assert idp.link(browser(), "ines").status_code == 409


def test_a_session_that_must_set_up_a_second_factor_can_confirm_at_the_provider(idp: Mock) -> None:
    client = second_factor.proved(None, minutes_ago=11, method="link", client=idp.browser("ines"))
    with override_settings(SECOND_FACTOR_ROLES=["operator"]):
        confirm = client.get(client.get(second_factor.SET_UP)["Location"])["Location"]
        idp.id_token = {"auth_time": 2**40}
        assert idp.sign_in(client, "ines", confirm)["Location"] == second_factor.SET_UP
        assert is_signed_in(client)


def test_an_administrator_cannot_move_their_identity_to_an_account_that_they_invited(idp: Mock) -> None:
    command("group", "add", "admins", "administrator", "--tenant", NORTH)
    idp.put("alma", "admins")
    idp.browser("alma")
    invited(get_user_model().objects.get(username="alma"), "ada")
    refused = idp.link(browser(), "alma")
    assert (refused.status_code, identities.is_linked(id_of("ada"))) == (403, False)
    assert "Nobody gives themselves a role" in refused.text
