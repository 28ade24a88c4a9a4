"""The account page: roles, password, sessions and personal tokens."""

import datetime
import re
from typing import Any
from uuid import uuid4

import pytest
from django.contrib.auth import get_user_model
from django.contrib.sessions.backends.db import SessionStore as PlainStore
from django.db import connections
from django.test import Client, override_settings
from django.test.utils import CaptureQueriesContext

from fencewatch.dashboard.people import sign_in_flow, tokens, user_sessions
from fencewatch.dashboard.people.sessions import SEEN_AT
from fencewatch.workitems.db.tenancy import add_membership
from tests.factories.account_page import (
    IPHONE,
    NEW_PASSWORD,
    add_token,
    browser,
    change_password,
    handles_on,
    is_signed_in,
    key_of,
    secret_on,
)
from tests.factories.page_forms import text
from tests.factories.people import PASSWORD, add_person, signed_in

FORMS = ("password", "sessions/end", "sessions/end-others", "tokens", "tokens/revoke")


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_person("ada", tenants[0])


def subjects(superuser: Any, verb: str) -> list[Any]:
    """The subjects of the entries of this verb whose actor is the user that they are about."""
    own = "SELECT subject FROM audit_entry WHERE verb = %s AND to_jsonb(actor) = subject -> 'user_id'"
    return [one for (one,) in superuser.execute(own, [verb])]


def label_and_digest(superuser: Any, tenant_id: str) -> tuple[str, str]:
    found = superuser.execute(
        "SELECT label, encode(tenant_digest, 'hex') FROM tenant WHERE tenant_id = %s", [tenant_id]
    )
    return tuple(found.fetchone())


def as_of_the_last_release(client: Client, superuser: Any) -> None:
    """Remove from a session all that the last release did not store."""
    store = PlainStore(key_of(client))
    for name in (user_sessions.ENDED_BEFORE, user_sessions.CLIENT, sign_in_flow.PROOF):
        del store[name]
    store.save()
    superuser.execute("UPDATE django_session SET user_id = NULL WHERE session_key = %s", [key_of(client)])


def test_the_page_shows_own_roles_with_their_ends_and_teams(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    until = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=40)
    add_membership(user_id=ada.pk, tenant_id=tenants[0], role="approver", until=until)
    superuser.execute("SELECT fencewatch.add_to_team(%s, '<b>checkout')", [ada.pk])
    own, foreign = (label_and_digest(superuser, one) for one in tenants)
    page = signed_in(ada).get("/account/")
    assert f"Approver {own[0]} until" in text(page)
    assert "&lt;b&gt;checkout" in page.text
    without_zones = re.sub('<datalist id="zones">.*</datalist>', "", page.text)  # one is the South Pole
    assert not [one for one in (*foreign, *tenants) if one in without_zones]


def test_it_works_without_a_role_and_for_an_administrator(tenants: tuple[str, str], superuser: Any) -> None:
    assert "You have no role yet" in text(signed_in(add_person("nia")).get("/account/"))
    page = text(signed_in(add_person("max", tenants[0], role="administrator")).get("/account/"))
    assert f"Administrator {label_and_digest(superuser, tenants[0])[0]}" in page
    assert "You have no role yet" not in page


def test_the_forms_need_a_session_and_the_csrf_token(ada: Any) -> None:
    strict = signed_in(ada, enforce_csrf_checks=True)
    for form in FORMS:
        assert Client().post(f"/account/{form}/")["Location"] == "/sign-in/?next=/account/"
        assert strict.post(f"/account/{form}/").status_code == 403
        assert strict.get(f"/account/{form}/")["Location"] == "/account/"


def test_a_new_password_keeps_this_session_and_ends_the_rest(ada: Any, superuser: Any) -> None:
    here, there, token = browser(), browser(), tokens.make(user=ada, label="", days=1)
    key = key_of(here)
    assert "Your other sessions and all your tokens end." in text(here.get("/account/"))
    assert change_password(here).status_code == 303
    assert key_of(here) != key
    assert handles_on(here) == []
    assert (is_signed_in(here), is_signed_in(there), tokens.authenticate(token)) == (True, False, None)
    assert is_signed_in(browser(password=NEW_PASSWORD))
    assert subjects(superuser, "password_change") == [{"user_id": ada.pk}]


def test_a_bad_password_changes_nothing_and_is_not_echoed(ada: Any) -> None:
    client = browser()
    for given, fault in [
        ({"current": "not my password"}, "current password is wrong"),
        ({"again": "something else again"}, "differ"),
        ({"new": "brief-x9"}, "too short"),
        ({"new": "password1234"}, "too common"),
        ({"new": PASSWORD}, "same as the current"),
        ({"new": f"{NEW_PASSWORD}\0"}, "Null characters"),
    ]:
        response = change_password(client, **given)
        assert (response.status_code, fault in text(response)) == (422, True), fault
        assert not [one for one in (PASSWORD, NEW_PASSWORD, *given.values()) if one in response.text]
    assert get_user_model().objects.get().password == ada.password


def test_guesses_of_the_current_password_are_limited(ada: Any) -> None:
    client = signed_in(ada)
    assert 429 in (change_password(client, current="a wrong guess").status_code for _ in range(15))
    response = change_password(client)
    assert (response.status_code, response.has_header("Retry-After")) == (429, True)


@pytest.mark.parametrize("changed", [{}, {"PASSWORDS": False}, {"PEOPLE_TABLE": "public.people"}], ids=str)
def test_a_password_that_is_managed_elsewhere_is_not_changed(ada: Any, changed: dict[str, Any]) -> None:
    if not changed:
        ada.set_unusable_password()
        ada.save()
    client = signed_in(ada)
    sign_in = client.session
    sign_in[sign_in_flow.PROOF] = {"method": "oidc", "at": 0}
    sign_in.save()
    with override_settings(**changed):
        assert "/account/password/" not in client.get("/account/").text
        assert change_password(client).status_code == 403
    assert get_user_model().objects.get().password == ada.password


def test_sessions_are_listed_without_their_keys_and_one_can_be_ended(ada: Any) -> None:
    add_person("bob")
    here, phone, bob = browser(), browser(agent=IPHONE, address="192.0.2.99"), browser("bob", address="192.0.2.200")
    page = here.get("/account/")
    assert "Firefox on Linux 192.0.2.7" in text(page)
    assert "Safari on iOS 192.0.2.99" in text(page)
    assert not [one for one in (key_of(here), key_of(phone), "192.0.2.200") if one in page.text]
    (handle,) = handles_on(here)
    assert bob.post("/account/sessions/end/", {"session": handle}).status_code == 404
    assert is_signed_in(phone)
    assert here.post("/account/sessions/end/", {"session": handle}).status_code == 303
    assert [is_signed_in(one) for one in (here, phone, bob)] == [True, False, True]


def test_an_idle_session_is_not_listed(ada: Any) -> None:
    here, idle = browser(), browser().session
    assert len(handles_on(here)) == 1
    idle[SEEN_AT] -= 16 * 60
    idle.save()
    assert handles_on(here) == []


def test_ending_all_others_ends_those_of_the_last_release_too(ada: Any, superuser: Any) -> None:
    add_person("bob")
    here, new, old, bob = browser(), browser(), browser(), browser("bob")
    for one in (old, bob):
        as_of_the_last_release(one, superuser)
    assert is_signed_in(old)
    assert here.post("/account/sessions/end-others/").status_code == 303
    kept = {key for (key,) in superuser.execute("SELECT session_key FROM django_session")}
    assert kept == {key_of(here), key_of(bob)}, "an older dashboard knows only the rows"
    assert [is_signed_in(one) for one in (here, new, old, bob)] == [True, False, False, True]
    assert is_signed_in(browser())


@pytest.mark.parametrize(
    "ends",
    ["SELECT fencewatch.end_sessions(id) FROM auth_user", "UPDATE auth_user SET is_active = false"],
    ids=["ended", "closed and reopened"],
)
def test_the_database_ends_all_sessions_for_good(ada: Any, superuser: Any, ends: str) -> None:
    new, old = browser(), browser()
    as_of_the_last_release(old, superuser)
    superuser.execute(ends)
    superuser.execute("UPDATE auth_user SET is_active = true")
    assert new.get("/account/")["Location"].endswith("ended=revoked")
    assert not is_signed_in(old)
    assert is_signed_in(browser())


def test_an_ordinary_request_reads_only_its_session_and_its_user(ada: Any) -> None:
    client = browser()
    client.get("/work/")
    with CaptureQueriesContext(connections["accounts"]) as queries:
        assert client.get("/work/", headers={"HX-Request": "true"}).status_code == 200
    assert len(queries) == 2


def test_a_token_is_shown_once_then_listed_and_revoked(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    client, (label, digest) = browser(), label_and_digest(superuser, tenants[0])
    form = {"form_id": uuid4(), "label": "<i>cron", "scope": "read", "tenant": digest}
    response = add_token(client, **form)
    secret = secret_on(response)
    token = tokens.authenticate(secret)
    assert token
    assert (token.user_id, token.scope, token.tenants) == (ada.pk, "read", (bytes.fromhex(digest),))
    assert (response["Cache-Control"], "<i>cron" in response.text) == ("no-store", False)
    again = add_token(client, **form)
    assert (again.status_code, secret_on(again), len(tokens.tokens_of(user_id=ada.pk))) == (409, "", 1)
    page = client.get("/account/")
    assert f"Read only in {label}" in text(page)
    assert secret not in page.text + repr(dict(client.session))

    add_person("bob")
    assert browser("bob").post("/account/tokens/revoke/", {"token_id": token.token_id}).status_code == 404
    for number in ("", "x", "²", "9" * 30):
        assert client.post("/account/tokens/revoke/", {"token_id": number}).status_code == 404
    assert client.post("/account/tokens/revoke/", {"token_id": token.token_id}).status_code == 303
    assert tokens.authenticate(secret) is None
    for verb in ("token_add", "token_revoke"):
        (subject,) = subjects(superuser, verb)
        assert (subject["user_id"], subject["token_id"], subject["scope"]) == (ada.pk, token.token_id, "read")


def test_bad_input_creates_no_token(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    client, foreign = browser(), label_and_digest(superuser, tenants[1])[1]
    for given in [
        {"label": " "},
        {"label": "x" * 101},
        {"label": "a\x1b[2Jb"},
        {"scope": "admin"},
        {"days": 0},
        {"days": 367},
        {"days": "soon"},
        {"tenant": foreign},
        {"tenant": "zz"},
        {"form_id": ""},
    ]:
        response = add_token(client, **given)
        assert (response.status_code, 'id="fault"' in response.text) == (422, True), given
    assert tokens.tokens_of(user_id=ada.pk) == []


def test_a_token_needs_a_recent_sign_in(ada: Any) -> None:
    client = browser()
    session = client.session
    session[sign_in_flow.PROOF] = {"method": "password", "at": 0}
    session.save()
    assert "Confirm your sign-in" in text(client.get("/account/"))
    assert add_token(client)["Location"] == sign_in_flow.confirm_url("/account/#tokens")
    assert tokens.tokens_of(user_id=ada.pk) == []


def test_only_valid_tokens_count_towards_the_maximum(ada: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tokens, "MOST_TOKENS", 1)
    client = browser()
    assert secret_on(add_token(client))
    assert "Revoke one first" in text(add_token(client))
    tokens.revoke(user_id=ada.pk, token_id=tokens.tokens_of(user_id=ada.pk)[0].token_id)
    assert secret_on(add_token(client))
