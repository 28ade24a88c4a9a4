"""The exchange with the OpenID provider: what a sign-in sends, and the answers that it refuses."""

import base64
import json
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.test import Client, override_settings
from django.utils import timezone
from joserfc import jwt
from joserfc.jwk import ECKey, OctKey

from fencewatch.dashboard.people import sign_in_flow
from fencewatch.dashboard.processes.oidc_checks import check_provider
from fencewatch.demo import servers
from fencewatch.workitems.conf import oidc
from tests.factories.account_page import add_token, is_signed_in, secret_on
from tests.factories.oidc import METADATA, TOKEN, VARIABLES, Mock, command

CONFIRM = "/sign-in/oidc/confirm/?next=/account/"


@pytest.fixture
def idp(idp: Mock, tenants: tuple[str, str]) -> Mock:
    """The provider, with ines, whose group makes her an operator."""
    command("group", "add", "ops", "operator", "--tenant", tenants[0])
    idp.put("ines", "ops")
    return idp


def query_of(url: str) -> dict[str, str]:
    return {name: value for name, (value,) in parse_qs(urlsplit(url).query).items()}


def unsigned(header: dict[str, Any], claims: dict[str, Any]) -> str:
    parts = (
        base64.urlsafe_b64encode(json.dumps(one).encode()).rstrip(b"=") for one in (header | {"alg": "none"}, claims)
    )
    return f"{b'.'.join(parts).decode()}."


def test_a_sign_in_sends_pkce_state_and_nonce_and_returns_only_to_this_site(idp: Mock) -> None:
    client = Client()
    first, second = (query_of(client.get("/sign-in/oidc/")["Location"]) for _ in range(2))
    assert (first["response_type"], first["code_challenge_method"], "max_age" in first) == ("code", "S256", False)
    assert all(first[name] != second[name] for name in ("state", "nonce", "code_challenge"))
    before = client.session.session_key
    answer = idp.sign_in(client, "ines", "/sign-in/oidc/?next=/work/")
    assert (answer["Location"], answer["Referrer-Policy"]) == ("/work/", "no-referrer")
    assert is_signed_in(client)
    assert client.session.session_key != before
    assert idp.sign_in(Client(), "ines", "/sign-in/oidc/?next=//elsewhere.invalid/")["Location"] == "/"


def test_an_id_token_with_a_wrong_claim_signs_nobody_in(idp: Mock, superuser: Any) -> None:
    now = int(timezone.now().timestamp())
    for claims, words in (
        ({"aud": "another"}, "meant for another application"),
        ({"aud": "another", "azp": "fencewatch"}, "meant for another application"),
        ({"aud": ["fencewatch", "another"], "azp": "another"}, "meant for another application"),
        ({"iss": "https://elsewhere.invalid"}, "another issuer"),
        ({"exp": now - 120}, "has expired"),
        ({"exp": None}, "was rejected"),
        ({"iat": now + 3_600}, "not valid yet"),
        ({"nonce": "of another sign-in"}, "was rejected"),
        ({"nonce": None}, "was rejected"),
        ({"sub": "x" * 256}, "was rejected"),
    ):
        idp.id_token, client = claims, Client()
        answer = idp.sign_in(client, "ines")
        assert (answer.status_code, words in answer.text, is_signed_in(client)) == (403, True, False), claims
    assert not superuser.execute("SELECT FROM auth_user").rowcount


def test_only_a_signature_by_the_providers_key_counts(idp: Mock) -> None:
    idp.answers[METADATA] = {"id_token_signing_alg_values_supported": ["none", "HS256", "RS256", "ES256"]}
    shared = OctKey.generate_key(256, {"kid": "shared"})
    for sign in (unsigned, lambda header, claims: jwt.encode(header | {"alg": "ES256"}, claims, ECKey.generate_key())):
        idp.sign = sign
        assert idp.sign_in(Client(), "ines").status_code == 403
    idp.answers["/jwks"] = {"keys": [shared.as_dict()]}  # everybody can read it there
    idp.sign = lambda header, claims: jwt.encode({"alg": "HS256", "kid": "shared"}, claims, shared)
    assert idp.sign_in(Client(), "ines").status_code == 403
    idp.answers = {TOKEN: {"id_token": None, "userinfo": {"iss": idp.url, "sub": "ines", "groups": ["ops"]}}}
    assert idp.sign_in(Client(), "ines").status_code == 403


def test_a_callback_works_once_and_only_in_the_browser_that_began_it(idp: Mock) -> None:
    client, other = Client(), Client()
    other.get("/sign-in/oidc/")
    callback = idp.answer(client.get("/sign-in/oidc/")["Location"], "ines")
    assert [other.get(url).status_code for url in (callback, "/sign-in/oidc/callback/")] == [400, 400]
    assert [client.get(callback).status_code for _ in range(2)] == [302, 400]
    assert not is_signed_in(other)


def test_a_refusal_by_the_provider_is_explained_in_our_own_words(idp: Mock) -> None:
    client = Client()
    callback = idp.answer(client.get("/sign-in/oidc/")["Location"], "ines", action="deny")
    answer = client.get(f"{callback}&error_description=CANARY")
    assert (answer.status_code, "did not sign you in" in answer.text, "CANARY" in answer.text) == (403, True, False)
    idp.answers[TOKEN] = ('{"error": "invalid_client"}', 401)
    answer = idp.sign_in(client, "ines")
    assert (answer.status_code, "the client secret" in answer.text) == (502, True)


def test_a_provider_that_is_down_or_misconfigured_is_named_by_page_and_check(idp: Mock) -> None:
    assert check_provider() == []
    for metadata, status, on_page, in_check in (
        (("down", 503), 503, "does not answer", "does not answer"),
        (("no such page", 404), 502, "FENCEWATCH_OIDC_ISSUER", "no valid metadata"),
        (("<html>", 200), 502, "FENCEWATCH_OIDC_ISSUER", "no valid metadata"),
        (("[]", 200), 502, "FENCEWATCH_OIDC_ISSUER", "no valid metadata"),
        ({"issuer": "https://elsewhere.invalid"}, 403, "another issuer", "another issuer"),
        ({"authorization_endpoint": "javascript:1"}, 502, "not set up correctly", "not an https URL"),
    ):
        idp.answers[METADATA] = metadata
        answer = Client().get("/sign-in/oidc/")
        assert (answer.status_code, on_page in answer.text) == (status, True), metadata
        assert in_check in check_provider()[0].msg
    idp.answers[METADATA] = {"code_challenge_methods_supported": ["plain"]}
    assert "PKCE" in check_provider()[0].msg
    with idp.settings(issuer=f"http://127.0.0.1:{servers.free_port()}"):
        assert Client().get("/sign-in/oidc/").status_code == 503
    with override_settings(OIDC=None, PASSWORDS=False, SERVES_PAGES=True):
        assert "nobody can sign in" in check_provider()[0].msg
        assert Client().get("/sign-in/oidc/").status_code == 404


def test_a_sign_in_is_recent_only_if_the_provider_has_just_authenticated(idp: Mock) -> None:
    idp.id_token = {"auth_time": int(timezone.now().timestamp()) - 3_600}
    client = idp.browser("ines")
    assert add_token(client)["Location"].startswith("/sign-in/confirm/")
    assert client.get("/sign-in/confirm/?next=/account/")["Location"] == CONFIRM
    asked = query_of(client.get(CONFIRM)["Location"])
    assert (asked["max_age"], asked["prompt"]) == ("0", "login")
    for claims in (idp.id_token, {"auth_time": None}):
        idp.id_token = claims
        assert "did not confirm" in idp.sign_in(client, "ines", CONFIRM).text
    idp.id_token = {}
    idp.put("omar", "ops")
    assert "another identity" in idp.sign_in(client, "omar", CONFIRM).text
    assert not secret_on(add_token(client))
    began = client.session["fencewatch_signed_in_at"]
    assert idp.sign_in(client, "ines", CONFIRM)["Location"] == "/account/"
    assert secret_on(add_token(client))
    assert client.session["fencewatch_signed_in_at"] == began, "the session still ends eight hours after its start"


def test_a_provider_without_auth_time_can_be_trusted_by_a_setting(idp: Mock) -> None:
    idp.id_token = {"auth_time": None}
    assert idp.browser("ines").session[sign_in_flow.PROOF]["at"] == 0
    with idp.settings(needs_auth_time=False):
        assert secret_on(add_token(idp.browser("ines")))


@pytest.mark.parametrize(
    ("changed", "words"),
    [
        ({"FENCEWATCH_OIDC_CLIENT_SECRET": ""}, "FENCEWATCH_OIDC_CLIENT_SECRET is missing"),
        ({"FENCEWATCH_OIDC_ISSUER": "http://sso.invalid"}, "must be an https"),
        ({"FENCEWATCH_OIDC_ISSUER": f"https://sso.invalid{METADATA}"}, "without /.well-known/"),
        ({"FENCEWATCH_OIDC_MAX_AGE_HOURS": "1"}, "FENCEWATCH_OIDC_MAX_AGE_HOURS"),
    ],
)
def test_wrong_settings_stop_the_start(changed: dict[str, str], words: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (VARIABLES | {"FENCEWATCH_OIDC_ISSUER": "https://sso.invalid"}).items():
        monkeypatch.setenv(name, value)
    provider, passwords = oidc.read(insecure_http=True, people_table="", serves_pages=True)
    assert (provider is not None, passwords, "secret" in repr(provider)) == (True, True, False)
    with pytest.raises(ImproperlyConfigured, match="FENCEWATCH_PEOPLE_TABLE"):
        oidc.read(insecure_http=True, people_table="public.auth_user", serves_pages=True)
    for name, value in changed.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(ImproperlyConfigured, match=words):
        oidc.read(insecure_http=True, people_table="", serves_pages=True)
