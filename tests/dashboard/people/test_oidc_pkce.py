"""Single sign-on through npm's `oidc-provider`, which enforces PKCE and the client's secret."""

import os
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from django.test import Client, override_settings

from fencewatch.demo import servers
from fencewatch.workitems.conf.oidc import Provider
from tests.factories.account_page import is_signed_in
from tests.factories.oidc import METADATA, command
from tests.fixtures import npm
from tests.fixtures.processes import wait_until
from tests.fixtures.skips import require

pytestmark = [pytest.mark.programs, pytest.mark.long]
SITE = "http://testserver"


@pytest.fixture
def issuer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    monkeypatch.setattr("fencewatch.dashboard.people.oidc_client.SECONDS", 60)
    port, script = servers.free_port(), Path(npm.__file__).with_name("oidc_provider.mjs")
    url, environment = f"http://127.0.0.1:{port}", {**os.environ, "NODE_PATH": str(npm.node_modules("oidc-provider"))}
    words = [require("nodejs"), script, str(port), f"{SITE}/sign-in/oidc/callback/"]
    process = servers.spawn(words, log=tmp_path / "provider.log", environment=environment)
    try:
        wait_until(lambda: servers.answers_http(url + METADATA), what="the provider answered", process=process)
        yield url
    finally:
        servers.end(process)


def callback_from(url: str) -> str:
    """Follow the provider's redirects as ines, and return the path and query with which it sends her back."""
    with httpx.Client(trust_env=False, cookies={"user": "ines"}, timeout=60) as browser:
        while not url.startswith(SITE):
            url = str(httpx.URL(url).join(browser.get(url).headers["Location"]))
    return url.removeprefix(SITE)


def test_the_provider_takes_only_our_verifier_and_our_secret(issuer: str, tenants: tuple[str, str]) -> None:
    command("group", "add", "ops", "operator", "--tenant", tenants[0])
    with override_settings(OIDC=Provider(issuer=issuer, client_id="fencewatch", client_secret="right")):
        client = Client()
        url = httpx.URL(client.get("/sign-in/oidc/")["Location"])
        without = url.copy_remove_param("code_challenge").copy_remove_param("code_challenge_method")
        assert "error=invalid_request" in callback_from(str(without)), "the provider does require PKCE"
        assert client.get(callback_from(str(url.copy_set_param("code_challenge", "x" * 43)))).status_code == 400
        assert not is_signed_in(client)

        for start in ("/sign-in/oidc/", "/sign-in/oidc/confirm/"):
            assert client.get(callback_from(client.get(start)["Location"]))["Location"] == "/"
        assert "from the group ops" in client.get("/account/").text  # this provider sends groups only by userinfo
        assert client.session["fencewatch_proof"]["at"] > 0
    with override_settings(OIDC=Provider(issuer=issuer, client_id="fencewatch", client_secret="wrong")):
        client = Client()
        assert "the client secret" in client.get(callback_from(client.get("/sign-in/oidc/")["Location"])).text
