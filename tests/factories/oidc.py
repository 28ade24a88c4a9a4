"""An OpenID provider that others wrote, `oidc-provider-mock`, on loopback. A test can change its answers."""

import contextlib
import io
import re
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any
from unittest.mock import patch
from urllib.parse import urlsplit

import flask
import httpx
import oidc_provider_mock
from authlib.integrations.flask_oauth2.requests import FlaskOAuth2Request
from django.core.management import call_command
from django.test import Client, override_settings
from joserfc import jwt
from joserfc.jwk import KeySet
from werkzeug.serving import make_server

from fencewatch.workitems.conf.oidc import Provider

METADATA, TOKEN = "/.well-known/openid-configuration", "/oauth2/token"
VARIABLES = {"FENCEWATCH_OIDC_CLIENT_ID": "fencewatch", "FENCEWATCH_OIDC_CLIENT_SECRET": "the client's secret"}


@dataclass(kw_only=True)
class Mock:
    """The provider at `url`, with the changes that it makes to its answers."""

    url: str = ""
    http: httpx.Client
    id_token: dict[str, Any] = field(default_factory=dict)  # claims to replace; None removes one
    sign: Callable[[dict[str, Any], dict[str, Any]], str] | None = None  # takes header and claims
    answers: dict[str, dict[str, Any] | tuple[str, int]] = field(default_factory=dict)  # by path: keys, or all of it

    def put(self, subject: str, *groups: str, **claims: Any) -> None:
        """Create or replace a user."""
        given = {"preferred_username": subject, "groups": list(groups)} | claims
        self.http.put(f"{self.url}/users/{subject}", json=_without_none(given)).raise_for_status()

    def answer(self, url: str, subject: str, **form: str) -> str:
        """Sign in at the provider's `url`, and return the path and query of the callback."""
        assert url.startswith(f"{self.url}/")
        response = self.http.post(url, data={"sub": subject, **form})
        assert response.is_redirect, response.text
        back = urlsplit(response.headers["Location"])
        return f"{back.path}?{back.query}"

    def sign_in(self, client: Client, subject: str, start: str = "/sign-in/oidc/") -> Any:
        """Go to the provider and back, and return the callback's response."""
        return client.get(self.answer(client.get(start)["Location"], subject))

    def browser(self, subject: str) -> Client:
        """A client that has signed in."""
        client = Client()
        assert self.sign_in(client, subject).status_code == 302
        return client

    def link(self, client: Client, subject: str) -> Any:
        """Send the account page's form, go to the provider and back, and return the callback's response."""
        return client.get(self.answer(client.post("/account/link/")["Refresh"].partition("url=")[2], subject))

    def settings(self, **changed: Any) -> override_settings:
        """The settings that make this process use the provider."""
        given = {"issuer": self.url, "client_id": "fencewatch", "client_secret": "the client's secret"} | changed
        return override_settings(OIDC=Provider(**given))

    def change(self, response: flask.Response) -> flask.Response:
        changed = self.answers.get(flask.request.path, {})
        if isinstance(changed, tuple):
            return flask.make_response(changed)
        if response.mimetype == "text/html":  # its style sheet is on the internet
            response.set_data(re.sub(r"<link[^>]*>", "", response.get_data(as_text=True)))
        if not response.is_json:
            return response
        body = response.get_json()
        if "id_token" in body and (self.id_token or self.sign):
            key = flask.g.oidc_provider_mock_storage.jwk
            token = jwt.decode(body["id_token"], KeySet([key]))
            claims = _without_none(token.claims | self.id_token)
            body["id_token"] = self.sign(token.header, claims) if self.sign else jwt.encode(token.header, claims, key)
        response.set_data(flask.json.dumps(_without_none(body | changed)))
        return response


@contextlib.contextmanager
def running() -> Iterator[Mock]:
    """Run the provider in a thread."""
    app = oidc_provider_mock.app(require_nonce=True)
    server = make_server("127.0.0.1", 0, app, threaded=True)
    thread = threading.Thread(target=server.serve_forever, args=[0.01])
    # Version 0.4.8 reads two attributes of its requests that Authlib 1.10 has moved. Fencewatch never uses this class.
    moved = {name: property(attrgetter(f"payload.{name}")) for name in ("redirect_uri", "data")}
    with patch.multiple(FlaskOAuth2Request, create=True, **moved), httpx.Client(trust_env=False, timeout=60) as http:
        mock = Mock(url=f"http://127.0.0.1:{server.port}", http=http)
        app.after_request(mock.change)
        thread.start()
        try:
            yield mock
        finally:
            server.shutdown()
            thread.join()


def command(*words: str) -> str:
    """Run a command, and return what it prints."""
    call_command(*words, stdout=(output := io.StringIO()))
    return output.getvalue()


def _without_none(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}
