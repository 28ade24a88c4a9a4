"""The server of production with unusual HTTP requests: pipelined, in small pieces, and with `Expect: 100-continue`."""

import signal
import socket
from collections.abc import Callable
from contextlib import closing
from typing import BinaryIO
from urllib.parse import urlsplit

from tests.fixtures.processes import Intake, wait_until

type StartIntake = Callable[..., Intake]

HEAD = b"POST /intake/ HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n"
UNSIGNED = b"HTTP/1.1 401 Unauthorized\r\n"  # the intake's answer after it has read the whole body


def connect(intake: Intake) -> socket.socket:
    host, port = urlsplit(intake.url).netloc.split(":")
    connection = socket.create_connection((host, int(port)), timeout=60)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def answer(stream: BinaryIO) -> bytes:
    """Read the next answer and return its first line."""
    first, length = stream.readline(), 0
    while (line := stream.readline().strip()) != b"":
        name, _, value = line.partition(b":")
        length = int(value) if name.lower() == b"content-length" else length
    stream.read(length)
    return first


def test_requests_on_one_connection_are_answered_in_order_even_if_they_arrive_in_pieces(
    start_intake: StartIntake,
) -> None:
    requests = (
        HEAD + b"Content-Length: 2\r\n\r\n{}"
        b"GET / HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
        + HEAD
        + b"Transfer-Encoding: chunked\r\n\r\n1\r\n{\r\n1\r\n}\r\n0\r\nA: b\r\n\r\n"
        b"GET /intake/ HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n"
    )
    answers = [UNSIGNED, b"HTTP/1.1 404 Not Found\r\n", UNSIGNED, b"HTTP/1.0 405 Method Not Allowed\r\n", b""]
    intake = start_intake()
    for size in (len(requests), 50, 7):
        with closing(connect(intake)) as connection, connection.makefile("rb") as stream:
            for start in range(0, len(requests), size):
                connection.sendall(requests[start : start + size])
            assert [answer(stream) for _ in answers] == answers


def test_a_client_that_expects_100_continue_gets_it_or_is_refused_immediately(start_intake: StartIntake) -> None:
    intake = start_intake()
    with closing(connect(intake)) as connection, connection.makefile("rb") as stream:
        connection.sendall(HEAD + b"Expect: 100-continue\r\nContent-Length: 2\r\n\r\n")
        assert answer(stream) == b"HTTP/1.1 100 Continue\r\n"
        connection.sendall(b"{}")
        assert answer(stream) == UNSIGNED
        connection.sendall(HEAD + b"Expect: 100-continue\r\nContent-Length: 100000000\r\n\r\n")
        assert b" 413 " in answer(stream)
        assert stream.read() == b""


def test_a_stopping_server_still_answers_a_request_that_has_begun(start_intake: StartIntake) -> None:
    intake = start_intake()
    with closing(connect(intake)) as connection, connection.makefile("rb") as stream:
        connection.sendall(HEAD + b"Expect: 100-continue\r\nContent-Length: 2\r\n\r\n")
        answer(stream)
        intake.process.send_signal(signal.SIGTERM)
        wait_until(lambda: "Handling signal: term" in intake.log.read_text(), what="the server began to stop")
        connection.sendall(b"{}")
        assert answer(stream) == UNSIGNED
        assert stream.read() == b""
    wait_until(lambda: intake.process.poll() is not None, what="the server stopped")
