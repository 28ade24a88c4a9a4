"""A provider's large file arrives at the real server, which needs little more memory than the file has bytes."""

import hashlib
import re
import socket
from pathlib import Path
from typing import Any

import httpx
import pytest

from tests.factories.people import PASSWORD, add_person
from tests.factories.provider_files import covering, line, provider_file, unknown_payments
from tests.fixtures.processes import Pages

PADDING = "x" * 130


@pytest.fixture
def client(pages: Pages, superuser: Any) -> Any:
    add_person("ada", "tenant-north")
    with httpx.Client(base_url=pages.url, timeout=100, follow_redirects=True) as client:
        client.get("/sign-in/")
        client.post("/sign-in/", data={"username": "ada", "password": PASSWORD, **token(client)})
        yield client


def token(client: httpx.Client) -> dict[str, str]:
    return {"csrfmiddlewaretoken": next(value for name, value in client.cookies.items() if "csrf" in name)}


def most_memory(pages: Pages) -> int:
    """The most bytes that a process of the server has had."""
    parent = pages.process.pid
    workers = Path(f"/proc/{parent}/task/{parent}/children").read_text().split()
    status = [Path(f"/proc/{worker}/status").read_text() for worker in workers]
    return max(int(re.findall(r"VmHWM:\s+(\d+)", text)[0]) * 1024 for text in status)


@pytest.mark.parametrize("count", [30_000, pytest.param(200_000, marks=pytest.mark.long)])
def test_a_large_file_is_read_in_bounded_memory(
    count: int, client: httpx.Client, pages: Pages, superuser: Any, tenants: tuple[str, str]
) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1", "op-2")
    others = (hashlib.sha256(str(number).encode()).hexdigest() for number in range(count - 3))
    lines = [
        (*each, PADDING)
        for each in covering(
            line(keys["op-1"]), *(line(key, "failed", hours=n % 23 - 11) for n, key in enumerate(others))
        )
    ]
    file = provider_file(lines, headings=("created", "key", "amount", "status", "note"))
    before = most_memory(pages)
    sent = client.post("/reports/", data={"type": "test.job", "end": "yes", **token(client)}, files={"file": file})
    assert f"{count:,} lines" in sent.text
    chosen = {"key": "1", "status": "3", "time": "0", "values_of": "3", "complete": "on"}
    chosen |= {"value-0": "did_not_happen", "value-1": "happened"}
    proven = client.post(sent.url, data={**chosen, **token(client)})
    assert re.findall(r"/(\w+)\.csv", proven.text) == ["happened", "absent"]
    assert most_memory(pages) - before < 5 * len(file.getvalue()) + 40_000_000


def test_a_file_that_is_too_large_is_refused_with_the_reason(client: httpx.Client) -> None:
    refused = client.post("/reports/", data=token(client), files={"file": b"a" * 70_000_000})
    assert (refused.status_code, "It is larger than 64 MB" in refused.text) == (413, True)


def test_a_file_of_which_only_a_part_arrives_is_not_read(client: httpx.Client, pages: Pages, superuser: Any) -> None:
    unknown_payments(superuser, "tenant-north", "op-1")
    request = client.build_request(
        "POST",
        "/reports/",
        data={"type": "test.job", **token(client)},
        files={"file": provider_file(covering()), "end": (None, "yes")},
    )
    whole = request.read()
    head = (
        f"POST /reports/ HTTP/1.1\r\n{''.join(f'{name}: {value}\r\n' for name, value in request.headers.items())}\r\n"
    )
    with socket.create_connection((request.url.host, request.url.port or 0), timeout=20) as connection:
        connection.sendall(head.encode() + whole[:-300])
        connection.shutdown(socket.SHUT_WR)
        answer = b"".join(iter(lambda: connection.recv(65_536), b"")).decode()
    assert "The file did not arrive completely" in answer
    assert superuser.execute("SELECT count(*) FROM report").fetchone() == (0,)
    assert client.send(request).status_code == 200
