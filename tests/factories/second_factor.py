"""Second factors, set up and used through the pages. pyotp computes the codes."""

import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pyotp
import pytest
from django.test import Client

from fencewatch.dashboard.people import sign_in_flow, totp
from tests.factories.people import PASSWORD, signed_in

SET_UP, CODE = "/account/second-factor/", "/sign-in/code/"
NOW = datetime(2026, 3, 1, 12, 0, 10, tzinfo=UTC)


@dataclass(frozen=True, kw_only=True)
class App:
    """A user's TOTP key and recovery codes, and the client that set them up."""

    key: str
    recovery_codes: list[str]
    client: Client

    def code(self, steps: int = 0) -> str:
        """The code of `NOW`, or of so many steps later."""
        return pyotp.TOTP(self.key).at(NOW + timedelta(seconds=30 * steps))


def set_clock(monkeypatch: pytest.MonkeyPatch, steps: int = 0) -> None:
    """Stop the clock of codes at `NOW`, or so many steps later."""
    monkeypatch.setattr(totp, "timezone", SimpleNamespace(now=lambda: NOW + timedelta(seconds=30 * steps)))


def proved(user: Any, *, minutes_ago: float = 0, method: str = "password", client: Client | None = None) -> Client:
    """A signed-in client whose user proved who they are at this time."""
    client = client or signed_in(user)
    session = client.session
    session[sign_in_flow.PROOF] = {"method": method, "at": datetime.now(UTC).timestamp() - 60 * minutes_ago}
    session.save()
    return client


def key_on(response: Any) -> str:
    """The key that the set-up page shows as text."""
    found = re.search(r'id="key">([A-Z2-7 ]+)<', response.text)
    assert found is not None, response.status_code
    return found[1].replace(" ", "")


def recovery_codes_on(response: Any) -> list[str]:
    """The recovery codes that a page lists."""
    return re.findall(r"<li>(\w{4}-\w{4}-\w{4}-\w{4})</li>", response.text)


def set_up(user: Any, client: Client | None = None) -> App:
    """Set up a second factor with the code of `NOW`."""
    client = client or proved(user)
    key = key_on(client.get(SET_UP))
    codes = recovery_codes_on(client.post(SET_UP, {"code": pyotp.TOTP(key).at(NOW)}))
    assert len(codes) == 10
    return App(key=key, recovery_codes=codes, client=client)


def after_password(name: str, client: Client | None = None, **more: str) -> Client:
    """A client that has given the right password, and is asked for a code."""
    client = client or Client()
    assert client.post("/sign-in/", {"username": name, "password": PASSWORD, **more})["Location"] == CODE
    return client


def is_signed_in(client: Client) -> bool:
    """Return True if the client gets a page that needs a sign-in."""
    return client.get("/runbooks/").status_code == 200 and "_auth_user_id" in client.session
