"""Reading a request's body: complete or not at all, and never more than the limit."""

import io
from typing import Any

import pytest

from fencewatch.workitems.features.messages.http.request_body import CutShort, TooLarge, read_body


def environ(body: bytes, **more: Any) -> dict[str, Any]:
    return {"wsgi.input": io.BytesIO(body), **more}


class Endless:
    """A sender whose body never ends. `given` counts the bytes that were read."""

    given = 0

    def read(self, size: int) -> bytes:
        self.given += size
        return b"x" * size


@pytest.mark.parametrize(
    ("length", "body"), [("3", b"abc"), ("3", b"abcdef"), ("0", b"abc"), ("", b"abc"), ("3", b"ab")]
)
def test_no_more_is_read_than_the_length_says(length: str, body: bytes) -> None:
    request = environ(body, CONTENT_LENGTH=length)
    expected = body[: int(length or 0)]
    if len(expected) < int(length or 0):
        with pytest.raises(CutShort):
            read_body(request, maximum=3)
    else:
        assert read_body(request, maximum=3) == expected


@pytest.mark.parametrize("length", ["-1", "1e3", "٣", "0x3", "3, 3", "9" * 30])
def test_a_length_that_is_no_number_is_refused(length: str) -> None:
    with pytest.raises(CutShort):
        read_body(environ(b"abc", CONTENT_LENGTH=length), maximum=3)


def test_without_a_length_the_server_knows_the_end() -> None:
    ends = {"wsgi.input_terminated": True}
    assert read_body(environ(b"abc", **ends), maximum=3) == b"abc"
    with pytest.raises(TooLarge):
        read_body(environ(b"abcd", **ends), maximum=3)


def test_of_an_endless_body_only_a_limited_part_is_read() -> None:
    for length in ({}, {"CONTENT_LENGTH": str(10**15)}):
        endless = Endless()
        with pytest.raises(TooLarge):
            read_body({"wsgi.input": endless, "wsgi.input_terminated": True, **length}, maximum=1_000)
        assert endless.given <= 1_001


def test_any_error_of_the_servers_reader_means_an_incomplete_body() -> None:
    class Broken:
        def read(self, size: int) -> bytes:
            raise ValueError("no chunk")

    with pytest.raises(CutShort):
        read_body({"wsgi.input": Broken(), "CONTENT_LENGTH": "3"}, maximum=3)
