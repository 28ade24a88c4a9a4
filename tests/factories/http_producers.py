"""A producer that signs its requests with the library of Standard Webhooks and posts them."""

import http.client
import json
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import urlsplit

from django.db import connections
from django.test import Client
from standardwebhooks import Webhook

from fencewatch.workitems.features.messages.http.producers import add_producer
from tests.factories.items import JOB_TYPE

MESSAGE_ID = "msg_2KWPBgLlAfxdpx2AI54pPJ85f4W"


@dataclass(frozen=True, kw_only=True)
class Sender:
    """A token, a signing key and the producer's number."""

    number: int
    token: str = field(repr=False)
    key: str = field(repr=False)

    def signed(
        self, body: bytes, *, message_id: str = MESSAGE_ID, seconds: int = 0, key: str = "", **overrides: str | None
    ) -> dict[str, str]:
        """
        Headers of a signed request that is sent in `seconds`.

        Further arguments replace a header; None removes it.
        """
        at = datetime.now(tz=UTC) + timedelta(seconds=seconds)
        headers = {
            "Authorization": f"Bearer {self.token}",
            "Content-Type": "application/json",
            "webhook-id": message_id,
            "webhook-timestamp": str(int(at.timestamp())),
            "webhook-signature": Webhook(key or self.key).sign(message_id, at, body),
        }
        changed = {name.replace("_", "-"): value for name, value in overrides.items()}
        return {name: value for name, value in (headers | changed).items() if value is not None}

    def post(self, url: str, body: bytes, **overrides: Any) -> Response:
        """Send one request to a running intake."""
        return send(url, body, self.signed(body, **overrides))


@dataclass(frozen=True, kw_only=True)
class Response:
    """The answer of the intake: `body` is its JSON."""

    status: int
    headers: dict[str, str]
    body: dict[str, Any]


def send(url: str, body: Any, headers: dict[str, str], *, path: str = "/intake/", method: str = "POST") -> Response:
    """Send one request on a new connection. An iterable body is sent in chunks."""
    connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=60)
    try:
        connection.request(method, path, body=body, headers=headers)
        answer = connection.getresponse()
        text = answer.read()
        return Response(status=answer.status, headers=dict(answer.getheaders()), body=json.loads(text or b"{}"))
    finally:
        connection.close()


def send_in_process(
    client: Client, body: bytes, headers: dict[str, str], *, path: str = "/intake/", **more: Any
) -> Response:
    """Send one request inside this process, and check the headers that every answer must have."""
    given = {name: value for name, value in headers.items() if name != "Content-Type"}
    # Django's client drops the content type of an empty body.
    more = {"CONTENT_TYPE": headers.get("Content-Type", ""), **more}
    answer = client.generic("POST", path, body, headers=given, **more)
    assert answer["Content-Type"] == "application/json"
    assert answer["Cache-Control"] == "no-store"
    assert not answer.cookies
    return Response(status=answer.status_code, headers=dict(answer.headers), body=json.loads(answer.content))


def post(client: Client, sender: Sender, body: bytes, **overrides: Any) -> Response:
    """Send one signed request inside this process."""
    return send_in_process(client, body, sender.signed(body, **overrides))


def add_sender(tenant_id: str, *, job_type: str = JOB_TYPE, label: str = "checkout") -> Sender:
    made = add_producer(tenant_id=tenant_id, job_type=job_type, label=label, days=30)
    return Sender(number=made.producer_id, token=made.token, key=made.signing_key)


def with_key_of(sender: Sender, other: Sender) -> Sender:
    """A sender with the token of the first and the signing key of the other."""
    return replace(sender, key=other.key)


def message(operation_id: Any = "op-1", payload: Any = None, **members: Any) -> bytes:
    return json.dumps({"operation_id": operation_id, "payload": payload or {"version": 1}, **members}).encode()


def count_rows(table: str) -> int:
    """How many rows there are, as the owner sees them."""
    with connections["owner"].cursor() as cursor:
        cursor.execute(f"SELECT count(*) FROM {table}")
        return int(cursor.fetchone()[0])
