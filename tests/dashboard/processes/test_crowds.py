"""The pages still answer while others hold many connections open."""

import re
import socket
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from urllib.parse import urlsplit

import pytest

from fencewatch.dashboard.processes.gunicorn_worker import HELD_BYTES, SEND_SECONDS
from tests.fixtures.processes import Pages, wait_until

HEAD = b"POST /sign-in/ HTTP/1.1\r\nHost: 127.0.0.1\r\n"
CROWD = 60


@pytest.fixture
def crowd() -> Iterator[Callable[..., list[socket.socket]]]:
    """``crowd(pages, b"...")``: open many connections that each send these bytes and then wait."""
    with ExitStack() as opened:

        def gather(pages: Pages, sent: bytes, *, count: int = CROWD) -> list[socket.socket]:
            host, port = urlsplit(pages.url).netloc.split(":")
            made = [opened.enter_context(socket.socket()) for _ in range(count)]
            for connection in made:
                connection.settimeout(30)
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
                connection.connect((host, int(port)))
                with suppress(ConnectionError):  # the server has closed it already
                    connection.sendall(sent)
            return made

        yield gather


def status(pages: Pages) -> int:
    # This time-out is shorter than the one after which the server gives up an answer that it cannot send.
    with urllib.request.urlopen(f"{pages.url}/sign-in/", timeout=SEND_SECONDS - 10) as answer:  # noqa: S310  # loopback http
        return int(answer.status)


def was_closed(connection: socket.socket) -> bool:
    connection.setblocking(False)
    try:
        while connection.recv(1_000):
            pass
    except BlockingIOError:
        return False
    except ConnectionResetError:
        pass
    return True


def test_a_page_answers_while_many_requests_are_incomplete(
    pages: Pages, crowd: Callable[..., list[socket.socket]]
) -> None:
    unfinished = {
        "silence": b"",
        "half a head": HEAD,
        "half a body": HEAD + b"Content-Length: 1000\r\n\r\nusername=",
        "half a chunk": HEAD + b"Transfer-Encoding: chunked\r\n\r\n5\r\nuser",
        "no body": HEAD + b"Content-Length: 1000\r\nExpect: 100-continue\r\n\r\n",
    }
    for name, sent in unfinished.items():
        waiting = crowd(pages, sent)
        assert status(pages) == 200, name
        assert not any(was_closed(connection) for connection in waiting), name


def test_a_page_answers_while_many_clients_do_not_read_their_answers(
    pages: Pages, crowd: Callable[..., list[socket.socket]]
) -> None:
    with urllib.request.urlopen(f"{pages.url}/sign-in/") as answer:  # noqa: S310  # loopback http
        found = re.search(rb'src="([^"]+/htmx[^"]+)"', answer.read())
    assert found
    large = b"GET " + found[1] + b" HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
    crowd(pages, large * 200, count=10)
    assert {status(pages) for _ in range(50)} == {200}  # meanwhile the unread answers fill the buffers of the sockets
    crowd(pages, b"GET /sign-in/ HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n")
    assert status(pages) == 200


def test_if_there_are_too_many_connections_the_oldest_incomplete_one_is_closed(
    start_pages: Callable[..., Pages], crowd: Callable[..., list[socket.socket]]
) -> None:
    pages = start_pages(GUNICORN_CMD_ARGS="--worker-connections=20")
    waiting = crowd(pages, HEAD, count=40)
    assert status(pages) == 200
    assert was_closed(waiting[0])
    assert not was_closed(waiting[-1])

    with ThreadPoolExecutor(4) as at_once:
        for _ in range(80):  # some connections begin to send while they are replaced by newer ones
            at_once.submit(crowd, pages, HEAD, count=5)
    assert status(pages) == 200
    assert pages.log.read_text().count("Booting worker") == 1


def test_if_incomplete_requests_need_too_much_memory_the_largest_ones_are_closed(
    pages: Pages, crowd: Callable[..., list[socket.socket]]
) -> None:
    (little,) = crowd(pages, HEAD, count=1)
    large = HEAD + b"Content-Length: 5000000\r\n\r\n" + b"a" * 4_000_000
    waiting = crowd(pages, large, count=HELD_BYTES // len(large) + 4)

    assert status(pages) == 200
    wait_until(lambda: sum(was_closed(connection) for connection in waiting) >= 3, what="those that sent most gave way")
    assert not was_closed(little)
