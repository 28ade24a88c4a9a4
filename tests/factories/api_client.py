"""A client of the HTTP API, and the check of its error responses."""

import json
from typing import Any

from django.test import Client

from fencewatch.dashboard.people import tokens


class Api:
    """Calls the API with a bearer token. Paths follow /api/v1/."""

    def __init__(self, token: str) -> None:
        self.token = token
        self.client = Client(enforce_csrf_checks=True, headers={"Authorization": f"Bearer {token}"})

    def get(self, path: str, **query: Any) -> Any:
        return self.client.get(f"/api/v1/{path}", query)

    def post(self, path: str, body: Any, *, key: str = "") -> Any:
        """Send `body` as JSON, or as it is if it is bytes. `key` is the Idempotency-Key."""
        sent = body if isinstance(body, bytes) else json.dumps(body)
        headers = {"Idempotency-Key": key} if key else {}
        return self.client.post(f"/api/v1/{path}", sent, content_type="application/json", headers=headers)

    def seen(self, digest: str, reason: str = "the host is gone") -> dict[str, Any]:
        """The body of an action on the item as it is now."""
        item = self.get(f"items/{digest}").json()
        return {"state": item["state"], "fence": item["fence"], "reason": reason}


def api_of(user: Any, **token: Any) -> Api:
    """A client with a new personal token of this user."""
    return Api(tokens.make(user=user, label="tests", days=1, **token))


def every(api: Api, path: str, member: str, **query: Any) -> list[Any]:
    """All rows of a list, read in pages of two."""
    rows: list[Any] = []
    while True:
        page = api.get(path, limit=2, **query).json()
        assert len(page[member]) <= 2
        rows += page[member]
        if page["next"] is None:
            return rows
        query["cursor"] = page["next"]


def problem(response: Any) -> tuple[int, str]:
    """The status and code of a response, which must be a problem."""
    assert response["Content-Type"] == "application/problem+json", response.content
    body = json.loads(response.content)
    assert body["status"] == response.status_code
    assert body["title"]
    assert body["detail"]
    return response.status_code, body["code"]
