"""Invitations, password links and the shell's sign-in link."""

import datetime
import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from django.core.management import CommandError
from django.db import ProgrammingError, connections
from django.test import Client, override_settings
from django.utils import timezone

from fencewatch.dashboard.people import links, tokens
from fencewatch.dashboard.people.access import operator_context
from fencewatch.dashboard.people.signed_calls import signed_call
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.db.tenancy import add_membership, add_to_team, remove_membership
from fencewatch.workitems.features.accounts.links import hash_of
from tests.factories.account_page import NEW_PASSWORD, browser, change_password, is_signed_in
from tests.factories.administrators import LATER, NORTH, SOUTH, add_administrator, administer, let_end, roles_of
from tests.factories.items import add_job_type
from tests.factories.links import (
    form_of,
    invitation,
    invite,
    invited,
    just_signed_in,
    link_in,
    open_link,
    password_link,
    use,
    user_command,
    works,
)
from tests.factories.page_forms import text
from tests.factories.people import PASSWORD, add_person, signed_in
from tests.factories.second_factor import set_clock, set_up
from tests.fixtures.processes import wait_until

INVITATIONS, REVOKE = "/people/invitations/", "/people/invitations/revoke/"


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_administrator("ada", NORTH)


def entries(superuser: Any, like: str) -> list[tuple[Any, ...]]:
    return superuser.execute(
        "SELECT verb, outcome_reason, username, reason FROM audit_entry e LEFT JOIN audit_text USING (entry_id)"
        " LEFT JOIN auth_user u ON u.id = e.actor WHERE verb LIKE %s ORDER BY entry_id",
        [like],
    ).fetchall()


def test_an_invitation_gives_its_roles_and_teams_once_and_is_audited(tenants: Any, superuser: Any) -> None:
    add_job_type(producer_team="billing")
    ada = add_administrator("ada", None)
    link = invite(ada, NORTH, SOUTH, role=["operator", "auditor"], team="billing", until="2999-01-01")
    life = superuser.execute("SELECT round(extract(epoch FROM expires_at - created_at) / 60) FROM one_time_link")
    assert life.fetchone() == (7 * 24 * 60,)
    assert link.partition("#")[2] not in str(superuser.execute("SELECT * FROM one_time_link").fetchall())
    assert not link_in(just_signed_in(ada).get(INVITATIONS).text)

    noor = Client()
    opened = open_link(noor, link)
    assert "ada has invited you" in text(opened)
    assert [noor.get("/link/").status_code, noor.head("/link/").status_code, works(link)] == [200, 200, True]
    assert noor.post("/link/", form_of(opened, "noor"))["Location"] == "/"
    assert is_signed_in(noor)
    given = "SELECT role, tenant_id, ends_at FROM membership WHERE role <> 'administrator'"
    assert set(superuser.execute(given)) == {(r, t, LATER) for r in ("operator", "auditor") for t in (NORTH, SOUTH)}
    assert superuser.execute("SELECT team, ends_at FROM team_member").fetchall() == [("billing", LATER)]
    assert not works(link)
    assert entries(superuser, "invitation%") == [
        *[("invitation_create", None, "ada", "joins on-call")] * 2,
        *[("invitation_use", None, "noor", None)] * 2,
    ]
    assert entries(superuser, "member_add")[1:] == [("member_add", None, "ada", "Invitation 1: joins on-call")] * 4


@pytest.mark.parametrize(
    ("tenant", "given", "status", "said"),
    [
        (SOUTH, {}, 403, "not an administrator of all these tenants"),
        ("absent", {}, 403, "not an administrator of all these tenants"),
        (None, {}, 403, "not an administrator of all these tenants"),
        (NORTH, {"role": []}, 422, "at least one role"),
        (NORTH, {"reason": " "}, 422, "Enter a reason"),
        (NORTH, {"label": "a\0"}, 422, "Null characters"),
        (NORTH, {"team": "nobody"}, 422, "No job type names"),
        (NORTH, {"until": "2001-01-01"}, 422, "has passed"),
    ],
)
def test_a_bad_invitation_is_refused(
    ada: Any, superuser: Any, tenant: str | None, given: dict[str, Any], status: int, said: str
) -> None:
    refused = just_signed_in(ada).post(INVITATIONS, invitation(tenant, **given))
    assert (refused.status_code, said in text(refused)) == (status, True)
    assert not superuser.execute("SELECT FROM one_time_link").fetchall()


def test_a_link_needs_an_administrator_who_has_just_signed_in(ada: Any, superuser: Any) -> None:
    ben = add_person("ben", NORTH)
    assert just_signed_in(ben).post(INVITATIONS, invitation()).status_code == 403
    assert "Confirm your sign-in" in text(signed_in(ada).get(INVITATIONS))
    for url in (INVITATIONS, f"/people/{ben.pk}/password-link/"):
        assert signed_in(ada).post(url, invitation())["Location"].startswith("/sign-in/confirm/?next=/people/")
    assert not superuser.execute("SELECT FROM one_time_link").fetchall()


def test_a_bad_name_or_password_does_not_use_the_link_up(ada: Any) -> None:
    client = Client()
    form = form_of(open_link(client, invite(ada)), "noor")
    for given, said in [
        ({"username": "ADA"}, "name is taken"),
        ({"username": "\u0430da"}, "letters A to Z"),
        ({"username": "no\0or"}, "The name has"),
        ({"password": "short", "again": "short"}, "too short"),
        ({"again": "something else entirely"}, "passwords differ"),
    ]:
        refused = client.post("/link/", form | given)
        assert (refused.status_code, said in text(refused), PASSWORD in refused.text) == (422, True, False)
    assert client.post("/link/", form | {"link": "7"}).status_code == 409
    assert client.post("/link/", form).status_code == 302


@pytest.mark.parametrize("end", ["expired", "revoked", "role lost", "closed and reopened", "failover", "suspended"])
def test_an_ended_link_answers_like_an_unknown_one_also_if_its_form_is_open(ada: Any, superuser: Any, end: str) -> None:
    root, link, client = add_administrator("root", None), invite(ada), Client()
    form = form_of(open_link(client, link), "noor")
    found = links.find(hash_of(link))
    assert found
    if end == "revoked":
        assert signed_in(root).post(REVOKE, {"link": form["link"], "reason": "wrong address"}).status_code == 303
        assert entries(superuser, "%revoke") == [("invitation_revoke", None, "root", "wrong address")]
    elif end == "role lost":
        remove_membership(user_id=ada.pk, tenant_id=NORTH, role="administrator")
        assert "No longer works" in text(signed_in(root).get(INVITATIONS))
    elif end == "closed and reopened":
        assert [administer(root, change, ada) for change in ("close", "reopen")] == ["applied"] * 2
    elif end == "suspended":
        superuser.execute("UPDATE epoch SET identity = 'of the database that was dumped'")
    else:
        change = "expires_at = clock_timestamp()" if end == "expired" else "timeline = timeline - 1"
        superuser.execute(f"UPDATE one_time_link SET {change}")
    refused, unknown = client.post("/link/", form), open_link(Client(), "#fwl_" + "0" * 48)
    assert (refused.status_code, text(refused)) == (404, text(unknown))
    assert links.use(found, hash_of(link), username="noor", password="!") == ("no_such_link", None)
    assert not superuser.execute("SELECT FROM auth_user WHERE username = 'noor'").fetchall()


def test_links_of_other_tenants_are_neither_listed_nor_revoked(ada: Any) -> None:
    link = invite(add_administrator("root", None), NORTH, SOUTH, label="canary")
    client = signed_in(ada)
    assert "canary" not in client.get(INVITATIONS).text
    foreign, absent = (client.post(REVOKE, {"link": number, "reason": "why"}) for number in (1, 2))
    shown = {(one.status_code, text(one).partition("Database time")[0]) for one in (foreign, absent)}
    assert [(status, "no longer open" in words) for status, words in shown] == [(409, True)]
    assert works(link)


def test_of_two_visitors_at_once_only_one_gets_in(ada: Any, superuser: Any) -> None:
    held = hash_of(invite(ada))
    found = links.find(held)
    assert found

    def second_visitor() -> Any:
        try:
            return links.use(found, held, username="second", password="!")
        finally:
            connections.close_all()

    with ThreadPoolExecutor() as pool:
        with operator_context(links.NOBODY, writes=True):
            given = {"link_id": found.link_id, "secret_hash": held, "username": "first", "password": "!"}
            assert signed_call("use_link", given, user_id=links.NOBODY)[0] is None
            second = pool.submit(second_visitor)
            waits = "SELECT FROM pg_locks WHERE relation = 'membership'::regclass AND NOT granted"
            wait_until(lambda: second.done() or superuser.execute(waits).fetchall(), what="the second visitor waits")
        assert second.result() == ("no_such_link", None)


def test_a_signed_in_user_accepts_and_loses_nothing(ada: Any, superuser: Any) -> None:
    ben = add_person("ben", NORTH)
    accepted = use(invite(ada, role=["operator", "auditor"], until="2999-01-01"), client=signed_in(ben))
    assert accepted.status_code == 303
    held = superuser.execute("SELECT role, ends_at FROM membership WHERE user_id = %s", [ben.pk])
    assert dict(held) == {"operator": None, "auditor": LATER}


def test_nobody_accepts_their_own_invitation_or_a_team_that_reaches_further(ada: Any, superuser: Any) -> None:
    add_job_type(producer_team="billing")
    puppet = invited(ada, "puppet", role="administrator")
    for link in (invite(ada), invite(puppet)):
        assert "Nobody gives themselves a role" in text(use(link, client=signed_in(ada)))
        assert works(link)
    assert roles_of(superuser, ada) == {("administrator", NORTH)}
    assert entries(superuser, "invitation_use")[-1] == ("invitation_use", "own_invitation", "ada", None)
    add_to_team(user_id=puppet.pk, team="billing")
    sam, link = add_person("sam", SOUTH), invite(ada, team="billing")
    assert "without a team" in text(use(link, client=signed_in(sam)))
    superuser.execute("UPDATE membership SET from_group = 'ops' WHERE user_id = %s", [sam.pk])
    let_end(superuser, sam)  # the next single sign-on renews it
    assert "without a team" in text(use(link, client=signed_in(sam)))


def test_no_role_of_the_dashboard_can_make_read_or_use_a_link_by_itself(ada: Any, superuser: Any) -> None:
    held = hash_of(invite(ada))
    request = json.dumps({"link_id": 1, "secret_hash": rf"\x{held.hex()}", "kind": "invitation", "user_id": ada.pk})
    with operator_context(ada.pk, writes=True):
        for function in ("make_link", "use_link", "revoke_link", "confirm_person"):
            sql = f"SELECT because FROM fencewatch.{function}(%s, %s)"
            assert fetch_value(sql, [request, b"\0" * 32], using=DASHBOARD) in ("not_permitted", "no_such_link")
    for role in (DASHBOARD, "accounts"):
        for sql in ("* FROM one_time_link", "make_sign_in_link(1, '')", "separate_account(1)", "note_control(1, '')"):
            with pytest.raises(ProgrammingError, match="permission denied"):
                fetch_all(f"SELECT {sql}".replace("FROM ", "FROM fencewatch."), using=role)
    with operator_context(ada.pk, token=tokens.authenticate(tokens.make(user=ada, label="", days=1))):
        assert links.open_links() == []
    assert len(superuser.execute("SELECT FROM one_time_link").fetchall()) == 1


def test_guessing_is_limited(tenants: Any) -> None:
    statuses = [open_link(Client(), "#nothing").status_code for _ in range(25)]
    assert (set(statuses[:20]), 429 in statuses) == ({404}, True)


def test_a_password_link_sets_the_password_and_ends_sessions_and_tokens(ada: Any, superuser: Any) -> None:
    ben = add_person("ben", NORTH)
    old, token = signed_in(ben), tokens.make(user=ben, label="", days=1)
    replaced, link = (link_in(password_link(ada, ben).text) for _ in range(2))
    assert (works(replaced), is_signed_in(old)) == (False, True)
    assert "A new password" in text(signed_in(ada).get(INVITATIONS))
    assert use(link, client=(new := Client()), password=NEW_PASSWORD).status_code == 302
    assert (is_signed_in(new), is_signed_in(old), tokens.authenticate(token), works(link)) == (True, False, None, False)
    assert entries(superuser, "password_link%")[1:] == [
        ("password_link_create", None, "ada", "forgot it"),
        ("password_link_use", None, "ben", None),
    ]
    link = link_in(password_link(ada, ben).text)
    assert change_password(browser("ben", password=NEW_PASSWORD), NEW_PASSWORD, PASSWORD).status_code == 303
    assert not works(link)


def test_a_password_link_reaches_no_other_tenant(ada: Any) -> None:
    ben, sam = add_person("ben", NORTH), add_person("sam", SOUTH)
    link = link_in(password_link(ada, ben).text)
    add_membership(user_id=ben.pk, tenant_id=SOUTH, role="viewer")
    assert not works(link)
    assert [password_link(ada, user).status_code for user in (ben, sam, ada)] == [403, 404, 403]


def test_without_passwords_no_link_sets_one(ada: Any) -> None:
    ben = add_person("ben", NORTH)
    link, reset = invite(ada), link_in(password_link(ada, ben).text)
    with override_settings(PASSWORDS=False):
        assert 'type="password"' not in open_link(Client(), link).text
        assert (use(link, "noor").status_code, works(reset)) == (403, False)


@override_settings(PASSWORDS=False)
def test_the_shell_lets_somebody_in_once_for_an_hour(ada: Any, superuser: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    client = Client()
    link = link_in(user_command("sign-in-link", "ada", "--reason", "provider is down"))
    assert use(link, client=client).status_code == 302
    assert not works(link)
    assert entries(superuser, "sign_in_link%") == [
        ("sign_in_link_create", None, None, "provider is down"),
        ("sign_in_link_use", None, "ada", None),
    ]
    began, seen = timezone.now(), []
    for minutes in (0, 14, 28, 42, 56, 61):
        monkeypatch.setattr(timezone, "now", lambda later=datetime.timedelta(minutes=minutes): began + later)
        seen.append(client.get("/people/").status_code)
    assert seen == [200] * 5 + [302]


def test_the_shell_says_why_it_makes_no_link(ada: Any) -> None:
    administer(ada, "close", add_person("ben", NORTH))
    for name, reason, said in [
        ("ben", "why", "is closed"),
        ("nobody", "why", "no such user"),
        ("ada", " ", "--reason"),
    ]:
        with pytest.raises(CommandError, match=said):
            user_command("sign-in-link", name, "--reason", reason)


def test_single_sign_on_accepts_without_a_group_and_is_tied_from_the_start(ada: Any, idp: Any, superuser: Any) -> None:
    idp.put("noor")
    link, noor = invite(ada), Client()
    assert idp.sign_in(noor, "noor").status_code == 403
    assert "/sign-in/oidc/?next=/link/" in open_link(noor, link).text
    assert idp.sign_in(noor, "noor", "/sign-in/oidc/?next=/link/")["Location"] == "/link/"
    ties = "SELECT kind, by_user FROM account_tie"
    assert superuser.execute(ties).fetchall() == [("invitation", ada.pk)]
    assert noor.post("/link/", form_of(noor.get("/link/"))).status_code == 303
    assert (noor.get("/work/").status_code, works(link)) == (200, False)
    assert superuser.execute(ties).fetchall() == [("invitation", ada.pk)]

    (user_id,) = superuser.execute("SELECT user_id FROM oidc_identity").fetchone()
    assert just_signed_in(ada).post(f"/people/{user_id}/password-link/", {"reason": "why"}).status_code == 409
    with override_settings(PASSWORDS=False):
        way_back = link_in(user_command("sign-in-link", "noor", "--reason", "provider is down"))
        assert use(way_back, client=(client := Client())).status_code == 302
        assert client.get("/work/").status_code == 200


def test_no_link_skips_the_second_factor(ada: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    ben = add_person("ben", NORTH)
    set_clock(monkeypatch)
    set_up(ben)
    for make in (lambda: user_command("sign-in-link", "ben", "--reason", "why"), lambda: password_link(ada, ben).text):
        client = Client()
        assert use(link_in(make()), client=client, password=NEW_PASSWORD)["Location"] == "/sign-in/code/"
        assert not is_signed_in(client)
