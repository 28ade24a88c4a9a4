"""The habits of Entra ID, AD FS, Google and Auth0, as their documents and users describe them, played by the mock."""

import json
from typing import Any

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.test import Client

from fencewatch.dashboard.pages.sign_in.oidc_faults import FAULTS
from fencewatch.dashboard.processes.oidc_checks import check_provider
from fencewatch.workitems.conf import oidc
from tests.factories.oidc import METADATA, TOKEN, VARIABLES, Mock, command

USERINFO = "/userinfo"


@pytest.fixture
def idp(idp: Mock, tenants: tuple[str, str]) -> Mock:
    """The provider, with ines, whose group makes her an operator."""
    command("group", "add", "ops", "operator", "--tenant", tenants[0])
    idp.put("ines", "ops")
    return idp


def fault_of(answer: Any) -> str | None:
    return next((code for code, fault in FAULTS.items() if fault.advice in answer.text), None)


def roles(superuser: Any) -> list[tuple[str]]:
    return superuser.execute("SELECT role FROM membership").fetchall()


def test_a_lone_group_needs_no_list(idp: Mock, superuser: Any) -> None:
    idp.id_token = {"groups": "ops admins"}
    assert fault_of(idp.sign_in(Client(), "ines")) == "no_role", "a name is never split"
    idp.id_token = {"groups": "ops"}
    idp.browser("ines")
    assert roles(superuser) == [("operator",)]


def test_the_metadata_can_have_a_url_of_its_own_but_no_other_issuer(idp: Mock) -> None:
    metadata = idp.http.get(f"{idp.url}{METADATA}").json()
    idp.answers = {METADATA: ("gone", 404), f"/app{METADATA}": (json.dumps(metadata), 200)}
    with idp.settings(metadata_url=f"{idp.url}/app{METADATA}?appid=fencewatch"):
        assert check_provider() == []
        idp.browser("ines")
    with idp.settings(issuer=f"{idp.url}/other", metadata_url=f"{idp.url}/app{METADATA}"):
        assert fault_of(Client().get("/sign-in/oidc/")) == "issuer"


def test_the_metadata_url_is_read_and_must_be_https(monkeypatch: pytest.MonkeyPatch) -> None:
    url = f"https://sso.invalid{METADATA}?appid=1"
    given = {"FENCEWATCH_OIDC_ISSUER": "https://sso.invalid", "FENCEWATCH_OIDC_METADATA_URL": url}
    for name, value in (VARIABLES | given).items():
        monkeypatch.setenv(name, value)
    provider, _ = oidc.read(insecure_http=False, people_table="", serves_pages=True)
    assert provider is not None
    assert provider.metadata_url == url
    monkeypatch.setenv("FENCEWATCH_OIDC_METADATA_URL", url.replace("https", "http"))
    with pytest.raises(ImproperlyConfigured, match="FENCEWATCH_OIDC_METADATA_URL"):
        oidc.read(insecure_http=False, people_table="", serves_pages=True)


def test_both_spellings_of_googles_issuer_are_one_identity(idp: Mock, superuser: Any) -> None:
    for short in ("accounts.google.com", idp.url.removeprefix("http://")):
        idp.id_token = {"iss": short}
        assert fault_of(idp.sign_in(Client(), "ines")) == "issuer", "only Google may"
    google = "https://accounts.google.com"  # only a name here: the metadata and all endpoints are the mock's
    idp.answers[METADATA] = {"issuer": google}
    with idp.settings(issuer=google, metadata_url=f"{idp.url}{METADATA}"):
        for spelling in ("accounts.google.com", google):
            idp.id_token = {"iss": spelling}
            idp.browser("ines")
    assert superuser.execute("SELECT issuer FROM oidc_identity").fetchall() == [(google,)]


def test_userinfo_that_rejects_the_token_means_no_groups_but_an_outage_does_not(idp: Mock, superuser: Any) -> None:
    idp.browser("ines")
    idp.id_token = {"groups": None}
    for answer, fault in ((("down", 503), "unreachable"), (("<html>", 200), "userinfo"), (("none", 404), "userinfo")):
        idp.answers[USERINFO] = answer
        assert fault_of(idp.sign_in(Client(), "ines")) == fault
    assert roles(superuser) == [("operator",)]
    idp.answers[USERINFO] = ("", 401)
    refused = idp.sign_in(Client(), "ines")
    assert (fault_of(refused), "userinfo" in refused.text, roles(superuser)) == ("no_role", True, [])
    command("member", "add", "ines", "viewer", "--all-tenants")
    assert "userinfo" not in idp.browser("ines").get("/").text


def test_a_fault_of_the_token_endpoint_blames_neither_the_user_nor_the_issuer(idp: Mock) -> None:
    for answer, fault in ((('{"error": "access_denied"}', 401), "set_up"), (("<html>", 200), "endpoint")):
        idp.answers[TOKEN] = answer
        assert fault_of(idp.sign_in(Client(), "ines")) == fault


@pytest.mark.parametrize(
    ("claims", "name"),
    [
        ({"name": "山田 太郎", "email": "Taro@example.com"}, "taro@example.com"),
        ({"name": "Ольга Иванова 2", "email": "olga@example.com"}, "olga@example.com"),
        ({"name": "Zoë Müller", "email": "zm@example.com"}, "zoe.muller"),
        ({"upn": "ines@corp.example"}, "ines@corp.example"),
        ({"name": "Jørgen"}, "jrgen"),
        ({"name": "山田 太郎"}, "user"),
    ],
)
def test_a_name_comes_from_the_first_claim_that_ascii_can_spell(
    claims: dict[str, str], name: str, idp: Mock, superuser: Any
) -> None:
    idp.id_token = {"preferred_username": None, "email": None} | claims
    idp.browser("ines")
    assert superuser.execute("SELECT username FROM auth_user").fetchall() == [(name,)]
