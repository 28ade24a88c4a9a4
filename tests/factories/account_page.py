"""Browsers that have signed in with a password, and the forms of their account page."""

import re
from typing import Any
from uuid import uuid4

from django.conf import settings
from django.test import Client

from tests.factories.people import PASSWORD

NEW_PASSWORD = "seven green herons fishing"
FIREFOX = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"
IPHONE = "Mozilla/5.0 (iPhone; CPU iPhone OS 18_0 like Mac OS X) AppleWebKit/605.1.15 Version/18.0 Mobile Safari/604.1"


def browser(
    username: str = "ada", agent: str = FIREFOX, address: str = "192.0.2.7", password: str = PASSWORD
) -> Client:
    """A client that has sent the sign-in form."""
    client = Client(HTTP_USER_AGENT=agent, REMOTE_ADDR=address)
    assert client.post("/sign-in/", {"username": username, "password": password}).status_code == 302
    return client


def key_of(client: Client) -> str:
    return client.cookies[settings.SESSION_COOKIE_NAME].value


def is_signed_in(client: Client) -> bool:
    return client.get("/account/").status_code == 200


def handles_on(client: Client) -> list[str]:
    """The values of the buttons that end one session."""
    return re.findall(r'name="session" value="(\w+)"', client.get("/account/").text)


def change_password(client: Client, current: str = PASSWORD, new: str = NEW_PASSWORD, again: str = "") -> Any:
    return client.post("/account/password/", {"current": current, "new": new, "again": again or new})


def add_token(client: Client, **given: Any) -> Any:
    return client.post("/account/tokens/", {"form_id": uuid4(), "label": "cron", "scope": "act", "days": 7} | given)


def secret_on(response: Any) -> str:
    """The new token on a page, or ""."""
    found = re.search(r'id="new-token">([^<]+)', response.text)
    return found[1] if found else ""
