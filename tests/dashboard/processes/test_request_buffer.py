"""The buffer recognises the last byte of a request, even if the request arrives in small pieces."""

import pytest

from fencewatch.dashboard.processes.request_buffer import MAX_CHUNKS, MAX_HEAD_BYTES, Incoming

HEAD = b"POST / HTTP/1.1\r\nHost: a\r\n"
CHUNKED = HEAD + b"Transfer-Encoding: chunked\r\n\r\n"


@pytest.mark.parametrize(
    "request_bytes",
    [
        b"GET / HTTP/1.1\r\nHost: a\r\n\r\n",
        HEAD + b"Content-Length: 0\r\n\r\n",
        HEAD + b"content-length:  10 \r\nX: y\r\n\r\nab\r\n\r\ncdef",
        HEAD + b"Content-Length: 0000000000000000000000003\r\n\r\nabc",
        CHUNKED + b"0\r\n\r\n",
        CHUNKED + b"5;name=value\r\n0\r\n\r\n\r\nA\r\n0123456789\r\n0\r\n\r\n",
        CHUNKED + b"1\r\na\r\n00\r\nTrailer: 1\r\nOther: 2\r\n\r\n",
    ],
)
def test_a_request_is_complete_at_its_last_byte_and_not_before(request_bytes: bytes) -> None:
    one_by_one, at_once = Incoming(maximum=100), Incoming(maximum=100)

    assert [one_by_one.add(bytes([byte])) for byte in request_bytes] == [False] * (len(request_bytes) - 1) + [True]
    assert at_once.add(request_bytes + b"GET /")
    assert one_by_one.is_whole
    assert at_once.is_whole


@pytest.mark.parametrize(
    "request_bytes",
    [
        b"GET / HTTP/1.1\r\n" + b"A: b\r\n" * MAX_HEAD_BYTES,
        HEAD + b"Content-Length: 1000000\r\n\r\n",
        HEAD + b"Content-Length: " + b"9" * 10_000 + b"\r\n\r\n",
        CHUNKED + b"64\r\n" + b"a" * 100 + b"\r\n" + b"FFFFFF\r\n" + b"a" * 2 * MAX_HEAD_BYTES,
        CHUNKED + b"a" * 10_000,
        CHUNKED + b"no number\r\n",
        CHUNKED + b"0\r\n" + b"a" * 10_000,
    ],
)
def test_a_request_that_is_too_long_or_invalid_ends_the_waiting(request_bytes: bytes) -> None:
    incoming = Incoming(maximum=100)

    assert incoming.add(request_bytes)
    assert not incoming.is_whole


def test_a_body_with_too_many_chunks_ends_the_waiting() -> None:
    incoming = Incoming(maximum=1_000_000)

    assert not incoming.add(CHUNKED + b"1\r\na\r\n" * MAX_CHUNKS)
    assert incoming.add(b"1\r\na\r\n")
    assert not incoming.is_whole


def test_only_files_of_providers_may_be_larger_than_other_requests() -> None:
    rest = b"Host: a\r\nContent-Length: 1000000\r\n\r\n"
    assert not Incoming(maximum=100).add(b"POST /reports/ HTTP/1.1\r\n" + rest)
    assert Incoming(maximum=100).add(b"POST /reports/x HTTP/1.1\r\n" + rest)
    assert Incoming(maximum=100).add(b"POST /reports/ HTTP/1.1\r\n" + rest.replace(b"1000000", b"100000000"))
