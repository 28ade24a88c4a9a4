"""The HTTP API behind a real server: the guide's script, and the errors that the server answers itself."""

import json
import re
import socket
import subprocess
from http.client import HTTPResponse
from typing import Any
from unittest import mock
from urllib.parse import urlsplit

import pytest

from fencewatch.dashboard.processes import gunicorn_worker
from fencewatch.dashboard.processes.request_buffer import MAX_API_BYTES, Incoming
from fencewatch.workitems.states import State
from tests.factories.actions import reconcile_with
from tests.factories.api_client import api_of
from tests.factories.items import add_job_type, make_item, row
from tests.factories.people import add_person
from tests.fixtures.processes import ROOT, WAIT_SECONDS, Pages
from tests.fixtures.skips import require

pytestmark = pytest.mark.programs

GUIDE = (ROOT / "docs/guides/http-api.md").read_text()


def test_the_script_of_the_guide_redrives_an_item_once(tenants: tuple[str, str], pages: Pages, superuser: Any) -> None:
    add_job_type(settle_seconds=0)
    user = add_person("olga", *tenants)
    script = re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL)[0].replace("https://ops.example", pages.url)
    path = ":".join(str(require(program).parent) for program in ("curl", "jq"))
    environment = {"PATH": path, "FENCEWATCH_TOKEN": api_of(user).token}

    def run(*, says: str = "") -> tuple[bool, str]:
        ran = subprocess.run(["/bin/sh", "-c", script], env=environment, capture_output=True, text=True, check=False)
        assert says in ran.stderr
        return ran.returncode == 0, ran.stdout

    superuser.execute("UPDATE tenant SET label = ''")
    assert run(says="body.tenant") == (False, "")
    superuser.execute("UPDATE tenant SET label = 'Nordic Bank' WHERE tenant_id = %s", [tenants[0]])
    assert run(says="0 items match") == (False, "")
    claim, _ = (make_item(State.UNKNOWN, tenant, "payout-4711") for tenant in tenants)
    assert run(says='"status": 422') == (False, "")
    reconcile_with(user, claim, "did_not_happen")
    is_done, printed = run()
    after = row(tenants[0], "payout-4711")
    shown = json.loads(re.findall(r"```json\n(.*?)```", GUIDE, re.DOTALL)[0])
    assert (is_done, after["state"], row(tenants[1], "payout-4711")["state"]) == (True, "queued", "unknown")
    assert json.loads(printed) == shown | {"fence": str(after["fence"])}
    assert run() == (True, "Nothing to do: it is queued.\n")
    assert row(tenants[0], "payout-4711") == after
    assert environment["FENCEWATCH_TOKEN"] not in pages.log.read_text()


def problem_on(connection: socket.socket) -> tuple[int, str]:
    with HTTPResponse(connection) as answer:
        answer.begin()
        assert answer.headers["Content-Type"] == "application/problem+json"
        body = json.loads(answer.read())
    assert (list(body)[:5], body["status"]) == (["type", "title", "status", "code", "detail"], answer.status)
    return answer.status, body["code"]


def test_what_the_server_refuses_is_a_problem_too(tenants: tuple[str, str], pages: Pages) -> None:
    token, address = api_of(add_person("olga", tenants[0])).token, urlsplit(pages.url)

    def send(line: str, *headers: str, body: bytes = b"") -> tuple[int, str]:
        usual = [f"Host: {address.netloc}", f"Authorization: Bearer {token}", "Content-Type: application/json"]
        with socket.create_connection((address.hostname, address.port), timeout=WAIT_SECONDS) as connection:
            connection.sendall("\r\n".join([f"{line} HTTP/1.1", *usual, *headers, "", ""]).encode() + body)
            return problem_on(connection)

    def in_chunks(body: bytes) -> tuple[int, str]:
        chunks = b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)
        return send("POST /api/v1/items/find", "Transfer-Encoding: chunked", body=chunks)

    assert send(f"GET /api/v1/items?type={'x' * 4094}") == (414, "too_large")
    assert send("GET /api/v1/items", *(f"X-{number}: 1" for number in range(64))) == (431, "too_large")
    assert send("GET /api/v1/items", f"Authorization Bearer {token}") == (400, "bad_request")
    assert send("POST /api/v1/items/find", f"Content-Length: {MAX_API_BYTES + 1}") == (413, "too_large")
    assert in_chunks(b"{}".ljust(MAX_API_BYTES + 1)) == (413, "too_large")
    assert in_chunks(b"{}".ljust(MAX_API_BYTES)) == (422, "invalid_request")
    assert token not in pages.log.read_text()


def test_a_request_that_does_not_arrive_gets_a_problem() -> None:
    incoming = Incoming(maximum=100)
    assert not incoming.add(b"POST /api/v1/items/find HT")
    server, client = socket.socketpair()
    with server, client:
        worker: Any = mock.Mock()
        gunicorn_worker.BufferingWorker.send_timeout(worker, mock.Mock(sock=server, incoming=incoming), "Too slow.")
        assert problem_on(client) == (408, "too_slow")
