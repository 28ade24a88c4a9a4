"""The two ways to serve the dashboard, behind one interface for sending a caller's request."""

import json
from dataclasses import dataclass
from typing import Any

from django.test import Client

from tests.factories.second_factor import proved
from tests.fixtures import mounted


@dataclass(frozen=True)
class Caller:
    """
    Somebody who counts as `role`, in the own tenant or `everywhere`.

    They send the `token` if there is one, and else the cookie of their `user`. `how` names an unusual credential.
    """

    role: str
    user: Any = None
    everywhere: bool = False
    token: str = ""
    how: str = ""

    @property
    def user_id(self) -> int:
        return self.user.pk if self.user else -1

    @property
    def session_of(self) -> Any:
        return None if self.token else self.user

    @property
    def headers(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.token}"} if self.token else {}

    def __str__(self) -> str:
        return f"{self.role}{' of all tenants' * self.everywhere} {self.how}".strip()


@dataclass(frozen=True)
class Answer:
    status: int
    location: str
    body: str


class Site:
    """Keeps one client for each signed-in user."""

    def __init__(self) -> None:
        self.clients: dict[Any, Any] = {}

    def client_of(self, user: Any) -> Any:
        if user not in self.clients:
            self.clients[user] = self.new_client(user)
        return self.clients[user]

    def forget(self, caller: Caller) -> None:
        """Let the caller sign in again for the next request."""
        self.clients.pop(caller.session_of, None)


class StandAlone(Site):
    """The dashboard as `fencewatch web` serves it."""

    is_mounted = False
    sign_in = "/sign-in/"

    def new_client(self, user: Any) -> Client:
        return proved(user) if user else Client()

    def send(self, caller: Caller, method: str, path: str, data: dict[str, Any]) -> Answer:
        client = self.client_of(caller.session_of)
        if method != "POST":
            response = client.generic(method, path, headers=caller.headers)
        elif path.startswith("/api/"):
            response = client.post(path, json.dumps(data, default=str), "application/json", headers=caller.headers)
        else:
            response = client.post(path, data, headers=caller.headers)
        return Answer(response.status_code, response.get("Location", ""), response.getvalue().decode("latin-1"))


class Mounted(Site):
    """The dashboard under a prefix of another project, over HTTP."""

    is_mounted = True
    sign_in = mounted.SIGN_IN

    def __init__(self, project: mounted.Mounted) -> None:
        super().__init__()
        self.new_client = project.client

    def send(self, caller: Caller, method: str, path: str, data: dict[str, Any]) -> Answer:
        if method != "POST":
            body = {}
        elif path.startswith("/api/"):
            body = {"json": json.loads(json.dumps(data, default=str))}
        else:
            files = {name: value for name, value in data.items() if hasattr(value, "read")}
            body = {"data": {name: value for name, value in data.items() if name not in files}, "files": files}
        response = self.client_of(caller.session_of).request(method, path, headers=caller.headers, **body)
        return Answer(response.status_code, response.headers.get("Location", ""), response.content.decode("latin-1"))
