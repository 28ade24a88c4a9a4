"""Setting up a second factor, signing in with it, requiring it, and resetting it."""

import base64
import io
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier
from typing import Any

import pyotp
import pytest
from django.contrib.auth import get_user_model
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError, call_command
from django.db import DatabaseError, ProgrammingError, connections
from django.test import Client, override_settings

from fencewatch.dashboard.people import second_factor, sign_in, sign_in_flow, tokens, totp
from fencewatch.dashboard.people.access import operator_context
from fencewatch.dashboard.people.signed_calls import signed_call
from fencewatch.workitems.conf import environment
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.db.tenancy import add_membership
from tests.factories.people import PASSWORD, add_person, signed_in
from tests.factories.second_factor import (
    CODE,
    SET_UP,
    App,
    after_password,
    is_signed_in,
    key_on,
    proved,
    recovery_codes_on,
    set_clock,
    set_up,
)


@pytest.fixture
def ada(tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch) -> Any:
    set_clock(monkeypatch)
    return add_person("ada", tenants[0])


@pytest.fixture
def app(ada: Any) -> App:
    return set_up(ada)


def entries(superuser: Any) -> list[tuple[Any, ...]]:
    sql = "SELECT verb, actor, outcome_reason FROM audit_entry WHERE verb ~ 'second_factor|recovery' ORDER BY entry_id"
    return list(superuser.execute(sql))


def test_the_set_up_needs_a_recent_sign_in_and_a_code_and_ends_other_sessions(ada: Any, superuser: Any) -> None:
    old, client = proved(ada, minutes_ago=11), proved(ada)
    assert old.get(SET_UP)["Location"] == f"/sign-in/confirm/?next={SET_UP}"
    key = key_on(client.get(SET_UP))
    wrong = client.post(SET_UP, {"code": "12345"})
    assert (wrong.status_code, key_on(wrong), second_factor.factor_of(ada.pk)) == (422, key, None)
    app = set_up(ada, client)
    assert (is_signed_in(client), is_signed_in(old)) == (True, False)
    assert entries(superuser) == [("second_factor_on", ada.pk, None)]
    assert recovery_codes_on(client.post(SET_UP, {"code": app.code()}, follow=True)) == []
    stored = str(superuser.execute("SELECT f::text FROM second_factor f").fetchall()) + str(dict(client.session))
    for secret in (key, base64.b32decode(key).hex(), *app.recovery_codes):
        assert secret not in stored
        assert secret.encode().hex() not in stored


def test_an_app_reads_the_address_in_the_qr_code() -> None:
    with override_settings(URL="https://ops.example:8443/"):
        read = pyotp.parse_uri(totp.uri_of(b"s" * 20, username="a:da&x=1"))
    assert (read.issuer, read.name, read.byte_secret()) == ("Fencewatch", "a da&x=1 (ops.example)", b"s" * 20)


def test_the_password_alone_does_not_sign_in_and_a_code_works_once(app: App) -> None:
    client = after_password("ada", next="/inbox/")
    assert not is_signed_in(client)
    assert "already used" in client.post(CODE, {"code": app.code()}).text  # the code of the set-up
    assert client.post(CODE, {"code": app.code(2)}).status_code == 422
    assert client.post(CODE, {"code": f" {app.code(1)[:3]}\u00a0-{app.code(1)[3:]} "})["Location"] == "/inbox/"
    assert "2 failed attempts" in client.get("/inbox/").text
    again = after_password("ada")
    assert "already used" in again.post(CODE, {"code": app.code(1)}).text
    assert not is_signed_in(again)


def test_a_code_may_be_one_step_old(ada: Any, app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    set_clock(monkeypatch, 10)
    with pytest.raises(second_factor.Refused, match="Wrong code"):
        second_factor.use_code(ada.pk, app.code(8))
    assert second_factor.use_code(ada.pk, app.code(9)) is None


def test_of_concurrent_uses_of_one_code_one_passes(ada: Any, app: App) -> None:
    ready = Barrier(4)

    def use(code: str) -> bool:
        ready.wait()
        try:
            second_factor.use_code(ada.pk, code)
        except second_factor.Refused:
            return False
        finally:
            connections.close_all()
        return True

    with ThreadPoolExecutor(4) as threads:
        assert [sum(threads.map(use, [code] * 4)) for code in (app.code(1), app.recovery_codes[0])] == [1, 1]


def test_a_recovery_code_works_once_and_only_until_it_is_renewed(ada: Any, app: App, superuser: Any) -> None:
    client = after_password("ada")
    typed = app.recovery_codes[0].upper().replace("-", " ")
    assert "9 are left" in client.post(CODE, {"code": typed}, follow=True).text
    renewed = recovery_codes_on(client.post(f"{SET_UP}recovery-codes/"))
    assert second_factor.use_code(ada.pk, renewed[0]) == 9
    for ended in (renewed[0], app.recovery_codes[1], "", "\x00"):
        with pytest.raises(second_factor.Refused, match="Wrong code"):
            second_factor.use_code(ada.pk, ended)
    assert entries(superuser)[1:] == [
        (verb, ada.pk, None) for verb in ("recovery_code_use", "recovery_codes_renew", "recovery_code_use")
    ]


def test_guesses_are_limited_per_account_without_locking_the_owner_out(app: App) -> None:
    owner, thief = after_password("ada"), after_password("ada")
    owner.post(CODE, {"code": app.recovery_codes[0]})
    owner.post("/sign-out/")
    wrong = next(code for code in ("000000", "000001", "000002", "000003") if code not in map(app.code, (-1, 0, 1)))
    guesses = [thief.post(CODE, {"code": wrong}, headers={"X-Forwarded-For": f"192.0.2.{n}"}) for n in range(11)]
    assert [guess.status_code for guess in guesses] == [422] * 10 + [429]
    assert after_password("ada", thief).post(CODE, {"code": app.code(1)}).status_code == 429
    assert after_password("ada", owner).post(CODE, {"code": app.code(1)}).status_code == 302
    assert thief.post(CODE, {"code": app.recovery_codes[1]}).status_code == 302


@pytest.mark.parametrize("what", ["time", "password = 'x'", "is_active = false"])
def test_a_sign_in_that_waits_for_a_code_ends(what: str, app: App, superuser: Any) -> None:
    client = after_password("ada", next="/inbox/")
    if what == "time":
        session = client.session
        session[sign_in_flow.PENDING] |= {"until": session[sign_in_flow.PENDING]["until"] - 301}
        session.save()
    else:
        superuser.execute(f"UPDATE auth_user SET {what}")
    assert client.post(CODE, {"code": app.code(1)})["Location"] == "/sign-in/?next=/inbox/"
    assert "_auth_user_id" not in client.session


def test_switching_off_and_renewing_need_password_and_code(ada: Any, app: App, superuser: Any) -> None:
    client = proved(ada, minutes_ago=11, client=app.client)
    assert client.post("/sign-in/confirm/", {"password": "wrong"}).status_code == 422
    assert client.post("/sign-in/confirm/", {"password": PASSWORD, "next": "//evil.example/"})["Location"] == CODE
    for form in ("off", "recovery-codes"):
        assert client.post(f"{SET_UP}{form}/")["Location"].startswith("/sign-in/confirm/")
    assert client.post(CODE, {"code": app.code(1)})["Location"] == "/"
    assert "Your second factor is off." in client.post(f"{SET_UP}off/", follow=True).text
    assert entries(superuser)[1:] == [("second_factor_off", ada.pk, None)]
    assert Client().post("/sign-in/", {"username": "ada", "password": PASSWORD})["Location"] == "/"


def test_after_a_change_of_the_secret_key_a_recovery_code_leads_to_a_new_app(ada: Any, app: App) -> None:
    with override_settings(SECRET_KEY="another " * 8):
        client = after_password("ada")
        assert "Use a recovery code" in client.post(CODE, {"code": app.code(1)}).text
        client.post(CODE, {"code": app.recovery_codes[0]})
        assert "no longer work" in client.get("/account/").text
        assert second_factor.use_code(ada.pk, set_up(ada, client).code(1)) is None


@pytest.mark.usefixtures("app")
def test_a_dashboard_that_checks_no_code_cannot_sign_the_user_in(ada: Any) -> None:
    with pytest.raises(DatabaseError, match="has a second factor"):
        signed_in(ada)  # Django's own login(), as in earlier releases


def test_neither_role_of_the_dashboard_can_read_or_remove_a_factor_alone(ada: Any, app: App) -> None:
    for role in ("accounts", DASHBOARD):
        with pytest.raises(ProgrammingError, match="permission denied"):
            fetch_value("SELECT recovery_hashes FROM fencewatch.second_factor", using=role)
    factor = second_factor.factor_of(ada.pk)
    assert factor is not None
    unsigned = f'{{"verb": "second_factor_off", "was": "\\\\x{factor.sealed_seed.hex()}"}}'
    with operator_context(ada.pk, writes=True):
        assert fetch_value("SELECT fencewatch.change_second_factor(%s, '')", [unsigned], using=DASHBOARD) is False
    assert second_factor.use_code(ada.pk, app.code(1)) is None


def test_a_command_asks_for_the_code_too(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sign_in, "ask_secret", lambda prompt: app.code(1))
    assert sign_in.by_password(username="ada", password=PASSWORD).username == "ada"
    with pytest.raises(CommandError, match="already used"):
        sign_in.by_password(username="ada", password=PASSWORD)


@override_settings(SECOND_FACTOR_ROLES=["administrator"])
def test_a_role_that_requires_a_factor_allows_only_its_set_up(ada: Any, tenants: tuple[str, str]) -> None:
    client = proved(ada)
    assert client.get("/inbox/").status_code == 200
    add_membership(user_id=ada.pk, tenant_id=tenants[1], role="administrator")
    assert client.get("/inbox/")["Location"] == f"{SET_UP}?next=/inbox/"
    poll = client.get("/", headers={"HX-Request": "true"})
    assert (poll.status_code, poll["HX-Redirect"]) == (403, SET_UP)
    assert client.post("/account/tokens/", {"label": "x", "days": "1", "scope": "act"})["Location"] == SET_UP
    with pytest.raises(CommandError, match="requires a second factor"):
        sign_in.by_password(username="ada", password=PASSWORD)
    assert proved(ada, method="oidc").get("/inbox/").status_code == 200
    assert proved(ada).post("/sign-out/")["Location"] == "/sign-in/?ended=left"
    set_up(ada, client)
    assert "not switch it off" in client.post(f"{SET_UP}off/", follow=True).text
    assert client.get("/inbox/").status_code == 200


def test_an_unknown_role_in_the_setting_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCEWATCH_SECOND_FACTOR_ROLES", "operator, admin")
    with pytest.raises(ImproperlyConfigured, match=r"admin.*operator, administrator"):
        environment.choices("FENCEWATCH_SECOND_FACTOR_ROLES", "", among=("operator", "administrator"))


def test_an_administrator_resets_a_factor(ada: Any, app: App, tenants: tuple[str, str], superuser: Any) -> None:
    root, url = add_person("root", tenants[0], role="administrator"), f"/people/{ada.pk}/second-factor/"
    token = tokens.make(user=ada, label="", days=1)
    assert proved(root, minutes_ago=11).post(url, {"reason": "lost"})["Location"].startswith("/sign-in/confirm/")
    client = proved(root)
    assert f'action="{url}"' in client.get(f"/people/{ada.pk}/").text
    assert [client.post(url, {"reason": reason}).status_code for reason in (" ", "lost", "lost")] == [422, 303, 409]
    assert (second_factor.factor_of(ada.pk), is_signed_in(app.client), tokens.authenticate(token)) == (
        None,
        False,
        None,
    )
    assert [entry[1:] for entry in entries(superuser)[1:]] == [
        (root.pk, because) for because in ("reason_missing", None, "no_second_factor")
    ]
    assert superuser.execute("SELECT fencewatch.same_person(%s, %s)", [root.pk, ada.pk]).fetchone() == (True,)


@pytest.mark.usefixtures("app")
def test_nobody_else_resets_a_factor(ada: Any, tenants: tuple[str, str]) -> None:
    def reset(user: Any) -> str:
        with operator_context(user.pk, writes=True):
            return str(signed_call("reset_second_factor", {"user": ada.pk, "reason": "lost"}, user_id=user.pk)[0])

    near, far = (add_person(name, one, role="administrator") for name, one in zip("nf", tenants, strict=True))
    assert (reset(far), reset(add_person("omar", None))) == ("no_such_user", "no_such_user")
    answers = [proved(far).post(f"/people/{number}/second-factor/", {"reason": "x"}) for number in (ada.pk, 999)]
    assert [answer.status_code for answer in answers] == [404, 404]
    add_membership(user_id=ada.pk, tenant_id=None, role="administrator")
    assert (reset(near), reset(ada)) == ("other_tenants", "own_account")
    assert second_factor.factor_of(ada.pk) is not None


def test_the_shell_resets_a_factor(app: App, superuser: Any) -> None:
    call_command("user", "reset-second-factor", "ada", "--reason", "lost", stdout=io.StringIO())
    assert (second_factor.factor_of(get_user_model().objects.get().pk), is_signed_in(app.client)) == (None, False)
    assert entries(superuser)[1:] == [("second_factor_reset", None, None)]
    with pytest.raises(CommandError, match="has no second factor"):
        call_command("user", "reset-second-factor", "ada", "--reason", "lost")
