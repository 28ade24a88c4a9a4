"""The pages /people/ and /people/<user_id>/."""

import html
import re
from typing import Any

import pytest
from django.test import override_settings

from fencewatch.dashboard.pages.people import forms, views
from fencewatch.workitems.db.guards import sql
from fencewatch.workitems.db.guards.host_user_grants import grant_statements
from fencewatch.workitems.db.tenancy import add_membership, label_tenant
from fencewatch.workitems.features.accounts import host_users
from fencewatch.workitems.states import State
from tests.factories.administrators import LATER, NORTH, SOUTH, add_administrator, administer, roles_of, tenant_digest
from tests.factories.items import add_job_type, make_item
from tests.factories.links import just_signed_in
from tests.factories.page_forms import text
from tests.factories.people import add_person, digest_of, signed_in


@pytest.fixture(autouse=True)
def _labels(database: Any) -> None:
    label_tenant(tenant_id=NORTH, label="Nordic")
    label_tenant(tenant_id=SOUTH, label="Canary")


def full(tenant_id: str) -> str:
    return (tenant_digest(tenant_id) or b"").hex()


def names_on(response: Any) -> list[str]:
    return [html.unescape(name) for name in re.findall(r'/people/\d+/" data-row>([^<]+)', response.text)]


def test_an_administrator_lands_on_people_and_finds_no_work() -> None:
    add_job_type()
    make_item(State.UNKNOWN, NORTH)
    client = signed_in(add_administrator("ada", None))
    landing = client.get("/", follow=True)
    assert landing.redirect_chain == [("/people/", 302)]
    assert re.findall(r'data-go="\w"[^>]*>(\w+)', landing.text) == ["People"]
    assert client.get(f"/work/{digest_of(NORTH)}/").status_code == 403
    assert client.get("/audit/").status_code == 403
    for path in ("/work/", "/inbox/", "/trends/", "/batches/", "/requests/", "/workers/", "/job-types/", "/health/"):
        assert not re.search(f"Nordic|{digest_of(NORTH)}|{full(NORTH)}", client.get(path).text), path


def test_others_get_no_link_and_no_page() -> None:
    ben = add_person("ben", None, role="auditor")
    client = signed_in(ben)
    assert re.findall(r'"/people/[^"]*"', client.get("/").text) == ['"/people/confirm/"']
    assert "/people/" not in signed_in(add_person("olga", None)).get("/").text
    assert {client.get(path).status_code for path in ("/people/", "/people/add/", f"/people/{ben.pk}/")} == {403}
    assert client.post(f"/people/{ben.pk}/change/", {"change": "close", "reason": "x"}).status_code == 403


def test_another_tenants_people_and_label_are_absent(superuser: Any) -> None:
    ada, ben, sam = add_administrator("ada", NORTH), add_person("<b>ben", NORTH, SOUTH), add_person("sam", SOUTH)
    add_person("nobody")
    client = signed_in(ada)
    pages = [client.get(path) for path in ("/people/", f"/people/{ben.pk}/", "/people/add/")]
    assert sorted(names_on(pages[0])) == ["<b>ben", "ada"]
    for page in pages:
        assert "Nordic" in page.text
        assert not re.search(f"Canary|{full(SOUTH)}|{NORTH}|{SOUTH}|<b>ben", page.text)
    assert "Close account" not in pages[1].text
    for query in ("q=sam", "tenant=Canary", f"tenant={full(SOUTH)}"):
        assert names_on(client.get(f"/people/?{query}")) == []
    close = {"change": "close", "reason": "why"}
    for send in (lambda n: client.get(f"/people/{n}/"), lambda n: client.post(f"/people/{n}/change/", close)):
        assert len({(one.status_code, text(one)) for one in map(send, (sam.pk, 99_999))}) == 1
        assert {send(n).status_code for n in (sam.pk, 10**30)} == {404}
    assert superuser.execute("SELECT FROM audit_entry WHERE outcome_reason = 'no_such_user'").fetchall()
    last = {"change": "take", "right": f"operator:{full(NORTH)}", "reason": "why"}
    assert client.post(f"/people/{ben.pk}/change/", last)["Location"] == "/people/"  # ben is foreign now


def test_the_list_is_filtered_and_paged(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(views, "PAGE_SIZE", 2)
    ada = add_administrator("ada", None)
    add_person("ben", NORTH), add_person("dan", SOUTH, role="viewer")
    administer(ada, "close", add_person("cleo"))
    client = signed_in(ada)
    first = client.get("/people/")
    assert (names_on(first), "4 accounts" in first.text, "?cursor=ben" in first.text) == (["ada", "ben"], True, True)
    expected = {
        "cursor=ben": ["cleo", "dan"],
        "q=LE": ["cleo"],
        "q=%25": [],
        "role=viewer": ["dan"],
        "tenant=Nordic": ["ada", "ben"],
        "status=closed": ["cleo"],
    }
    assert {query: names_on(client.get(f"/people/?{query}")) for query in expected} == expected
    assert {client.get(f"/people/?{query}").status_code for query in ("role=king", "q=%00", "page=2")} == {400}


def test_the_forms_give_end_and_take(superuser: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forms, "TENANTS_LISTED", 1)
    client, ben = just_signed_in(add_administrator("ada", None)), add_person("ben")
    give = {"role": ["viewer", "auditor"], "tenant": full(SOUTH), "more_tenants": "Nordic\n", "reason": "joined"}
    missed = client.post("/people/add/", give | {"name": "Ben"})
    assert (missed.status_code, 'value="joined"' in missed.text) == (422, True)
    assert client.post("/people/add/", give | {"name": "ben"})["Location"] == f"/people/{ben.pk}/"
    assert len(roles_of(superuser, ben)) == 4
    rights = re.findall(r'name="right" value="([^"]+)"', client.get(f"/people/{ben.pk}/").text)
    url, ticked = f"/people/{ben.pk}/change/", {"right": rights, "reason": "why"}
    for bad in ({"until": "soon"}, {"until": "2001-01-01"}, {"right": "king:all"}, {"right": []}, {"reason": "\0"}):
        assert client.post(url, ticked | {"change": "end"} | bad).status_code == 422
    assert client.post(url, ticked | {"change": "crown"}).status_code == 400
    assert (
        client.post(url, ticked | {"change": "end", "until": "2999-01-01"}, follow=True).text.count("01-01 00:00 UTC<")
        == 4
    )
    assert client.post(url, ticked | {"change": "take"})["Location"] == f"/people/{ben.pk}/"
    assert roles_of(superuser, ben) == set()


def test_a_right_from_a_group_shows_as_managed(superuser: Any) -> None:
    ada, ben = add_administrator("ada", None), add_person("ben")
    add_membership(user_id=ben.pk, tenant_id=NORTH, role="viewer", until=LATER)
    superuser.execute("UPDATE membership SET from_group = 'on-call' WHERE user_id = %s", [ben.pk])
    page = signed_in(ada).get(f"/people/{ben.pk}/").text
    assert "Managed by the identity provider<small>group on-call" in page
    assert "2999-01-01 00:00" not in page


def test_every_refusal_has_words() -> None:
    refusing = sql("features/accounts/people.sql").partition("RETURN CASE\n")[2].partition("END $$")[0]
    refusing += sql("audit/free_text.sql").partition("FUNCTION fencewatch.reason_fault")[2]
    assert {*re.findall(r"THEN '(\w+)'", refusing), "not_signed", "locked"} == set(views.REFUSALS)


def test_a_projects_user_gets_a_role_before_signing_in_and_stays_closed(superuser: Any) -> None:
    table, columns = "public.accounts_user", ["id", "name", "password", "is_active"]
    superuser.execute(f"CREATE TABLE {table} (id int, name text, password text, is_active boolean)")
    superuser.execute(f"INSERT INTO {table} VALUES (7, 'eve', 'x', true)")
    superuser.execute(grant_statements(table, columns).encode())
    ada = add_administrator("ada", None)
    client, of_north = just_signed_in(ada), just_signed_in(add_administrator("nora", NORTH))
    give = {"name": "eve", "role": "viewer", "tenant": full(NORTH), "reason": "x"}
    with override_settings(PEOPLE_TABLE=table, PEOPLE_COLUMNS=columns):
        assert {of_north.post("/people/add/", give | {"name": name}).status_code for name in ("eve", "no")} == {422}
        assert superuser.execute("SELECT FROM auth_user WHERE host_id = '7'").fetchall() == []
        assert ["/people/add/" in one.get("/people/").text for one in (client, of_north)] == [True, False]
        added = client.post("/people/add/", give)
        eve = int(added["Location"].split("/")[2])
        assert administer(ada, "close", eve) == "applied"
        assert host_users._refresh(eve) == (True, False)  # and so syncs nothing
        superuser.execute(f"UPDATE {table} SET password = 'y'")
        host_users.refresh()
        assert "Reopen account" in client.get(added["Location"]).text
        assert administer(ada, "reopen", eve) == "applied"
        superuser.execute(f"UPDATE {table} SET is_active = false")
        assert administer(ada, "reopen", eve) == "unchanged"
        assert "Activate it there" in client.get(added["Location"]).text


def test_the_audit_page_tells_each_change_in_words() -> None:
    ada, ben, viewer = add_administrator("ada", None), add_person("ben"), ("viewer", NORTH)
    administer(ada, "give", ben, viewer, until=LATER, reason="joined")
    for change in ("end", "take"):
        administer(ada, change, ben, viewer)
    for change in ("close", "reopen"):
        administer(ada, change, ben)
    administer(ada, "give", ada, viewer)
    auditor = signed_in(add_person("udo", None, role="auditor"))
    response = auditor.get("/audit/?actor=ada")
    assert re.findall(r'<small class="of-person">([^<]+)', response.text) == [
        "account reopened",
        "account closed",
        "role removed",
        "no longer has an end date",
        "role given, until 2999-01-01 00:00 UTC",
    ]
    assert "nobody gives themselves a right" in text(response)
    oldest = re.findall(r'href="(/audit/\d+/)" data-row', response.text)[-1]
    assert "Role given, until 2999-01-01 00:00 UTC." in text(auditor.get(oldest))


def test_a_change_says_if_the_role_still_applies_or_comes_back(superuser: Any) -> None:
    client, ben = just_signed_in(add_administrator("ada", None)), add_person("ben", NORTH, None)

    def said(change: str, where: str, until: str = "") -> str:
        form = {"change": change, "right": f"operator:{where}", "until": until, "reason": "why"}
        return str(client.post(f"/people/{ben.pk}/change/", form, follow=True).text)

    assert "ben is still operator there" in said("end", full(NORTH), "2999-01-01")
    assert "no end date now" in said("end", full(NORTH))
    assert "ben is still operator there" in said("take", full(NORTH))
    superuser.execute("UPDATE membership SET from_group = 'ops', ends_at = '2999-01-01' WHERE user_id = %s", [ben.pk])
    last = said("take", "all")
    assert "Remove ben from ops" in last
    assert "is still operator" not in last
