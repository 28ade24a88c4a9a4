"""
The time to read input from outside grows in proportion to its size, whatever the input contains.

A new parser needs a line in PARSERS, with functions that make the worst inputs of a given size. The test compares the
processor time of this thread for two sizes, so that the speed and the load of the machine do not matter.
"""

import base64
import gc
import hashlib
import importlib.util
import json
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import pytest
from django.http import QueryDict

from fencewatch.dashboard.pages.audit.forms import EntryFilterForm
from fencewatch.dashboard.pages.common.action_forms import expected_state, posted_fields
from fencewatch.dashboard.processes.request_buffer import Incoming
from fencewatch.workitems.features.audit.checkpoints import read_published
from fencewatch.workitems.features.messages import message
from fencewatch.workitems.features.messages.http import signatures
from fencewatch.workitems.features.messages.sources.redis_list import _unwrapped
from fencewatch.workitems.jobs import handler_errors
from fencewatch.workitems.jobs.payloads import canonical, check, masked
from fencewatch.workitems.jobs.payloads.structure import preview
from fencewatch.workitems.jobs.payloads.validator import FORMATS
from fencewatch.workitems.queries.common import cursors
from fencewatch.workitems.queries.work import find
from tests.fixtures.processes import ROOT

SMALL, TIMES = 2_048, 16  # bytes of the small input, and how many times larger the large one is
MOST = 4 * TIMES  # quadratic work would take TIMES * TIMES
ROUNDS = 3

_spec = importlib.util.spec_from_file_location("check_audit", ROOT / "workitems/audit/check_audit.py")
assert _spec
assert _spec.loader
check_audit = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(check_audit)

type Input = Callable[[int], Any]


def repeated(piece: str, *, before: str = "", after: str = "", between: str = "") -> Input:
    """Make a text that repeats this piece."""
    return lambda size: before + between.join([piece] * (size // len(piece + between))) + after


def numbered(piece: str, *, before: str = "", after: str = "") -> Input:
    """As `repeated`, but each piece contains its number."""
    return lambda size: before + ",".join(piece % place for place in range(size // (len(piece) + 5))) + after


def in_bytes(make: Input) -> Input:
    return lambda size: make(size).encode("utf-8", errors="surrogatepass")


def within(before: str, make: Input, after: str) -> Input:
    return lambda size: before + make(size) + after


JSON: Mapping[str, Input] = {
    "one key": repeated('"a":0', before="{", between=",", after="}"),
    "two keys": repeated('"a":0,"b":0', before="{", between=",", after="}"),
    "many keys": numbered('"%d":0', before="{", after="}"),
    "many keys, each twice": lambda size: "{" + ",".join(f'"{place}":0' for place in [*range(size // 18)] * 2) + "}",
    "small objects": repeated('{"a":0,"a":1}', before="[", between=",", after="]"),
    "different objects": numbered('{"a":%d}', before="[", after="]"),
    "different lists": numbered("[%d,{}]", before="[", after="]"),
    "numbers and texts": numbered('%d,"a"', before="[", after="]"),
    "empty lists": repeated("[]", before="[", between=",", after="]"),
    "deep lists": repeated("[" * 60 + "]" * 60, before="[", between=",", after="]"),
    "brackets alone": repeated("["),
    "brackets in a text": repeated("[{", before='"', after='"'),
    "escapes": repeated('"\\'),
    "escaped quotes": repeated('\\"', before='"', after='"'),
    "a text without an end": repeated("a", before='"'),
    "half pairs": repeated("\\ud83d\\ude00", before='"', after='"'),
    "spaces": repeated(" ", before="[", after="0]"),
    "digits": repeated("9"),
    "digits behind the point": repeated("3", before="[0.", after="]"),
    "digits and an exponent": lambda size: f"[1{'0' * size}.5e-{size}]",
    "digits of an exponent": repeated("9", before="[1e-", after="]"),
    "zeros behind the point": lambda size: f"[0.{'0' * size}1e{size}]",
    "long numbers": repeated("7" * 200, before="[", between=",", after="]"),
    "colliding numbers": lambda size: f"[{','.join(str(place * (2**61 - 1)) for place in range(size // 24))}]",
    "many floats": numbered("%d.25e3", before="[", after="]"),
    "no end": numbered("%d", before="["),
}
IDENTITY = '"tenant_id":"north","operation_id":"op-1","job_type":"test.job"'
MESSAGES: Mapping[str, Input] = {
    "one key": repeated('"a":0', before=f"{{{IDENTITY},", between=",", after="}"),
    "half an identity": repeated('"operation_id":"op-1"', before=f"{{{IDENTITY},", between=",", after="}"),
    "a long identity": repeated("é", before='{"tenant_id":"north","job_type":"test.job","operation_id":"', after='"}'),
    "a long time": repeated("0", before=f'{{{IDENTITY},"available_at":"2026-01-01T00:00:00.', after='"}'),
    "a long hash": repeated("a", before=f'{{{IDENTITY},"payload_ref":"a","payload_sha256":"', after='"}'),
    **{f"payload: {name}": within(f'{{{IDENTITY},"payload":', make, "}") for name, make in JSON.items()},
}
# A payload under each rule of JSON Schema that looks at more than one part of a value at once.
RULES: Mapping[str, Any] = {
    "type": {"items": {"type": "boolean"}, "additionalProperties": {"type": "boolean"}},
    "uniqueItems": {"uniqueItems": True},
    "additionalProperties": {"additionalProperties": False, "items": False},
    "patternProperties": {"patternProperties": {"^9": False}, "additionalProperties": False},
    "propertyNames": {"propertyNames": {"maxLength": 1}},
    "contains": {"contains": {"const": "x"}, "minContains": 2},
    "anyOf": {"items": {"anyOf": [{"type": "boolean"}, {"required": ["x", "y"]}]}},
    "multipleOf": {"items": {"multipleOf": 0.7}},
    "format": {"allOf": [{"format": name, "items": {"format": name}} for name in FORMATS.checkers]},
}
VALUES: Mapping[str, Input] = JSON | {
    "many texts": numbered('"%d"', before="[", after="]"),
    "a choice": lambda size: f'"{"a" * (size // 2)}|{"a" * (size // 2)}"',
    "a name": repeated("a.", before='"', after='"'),
}
NOTES: Mapping[str, Input] = {
    "lines": repeated("a\n"),
    "paragraphs": repeated("a\nb\n\n"),
    "signatures": repeated("— a AAAAAAAA\n", before="a\n\n"),
    "dashes": repeated("— ", before="a\n\n"),
    "unsigned lines": repeated("fencewatch-checkpoint 1 1 1 " + "ab" * 32 + "\n"),
    "notes": repeated("a\nb\n\n— a AAAAAAAA\n"),
}
TEXTS: Mapping[str, Input] = {
    name: repeated(piece)
    for name, piece in {"letters": "a", "digits": "1", "spaces": " ", "dashes": "-", "é": "é"}.items()
}
FORMS: Mapping[str, Input] = {
    f"{field}: {name}": lambda size, field=field, make=make: QueryDict(mutable=True) | {field: make(size)}
    for field in ("fence", "token", "reason", "item", "from", "actor", "verb", "batch")
    for name, make in TEXTS.items()
}


def checked(schema: Any) -> Callable[[str], object]:
    """Check a payload as the worker does, and make the preview for its producer team."""

    def look(value: str) -> None:
        body = f'{{"version":1,"value":{value}}}'.encode("utf-8", errors="surrogatepass")
        schemas = {1: {"properties": {"value": schema}}}
        check(body=body, payload_hash=hashlib.sha256(body).digest(), schemas=schemas)
        preview(body, schemas)

    return look


def signed(text: str) -> object:
    return (
        signatures.is_message_id(text),
        signatures.seconds_of(text),
        signatures.is_signed(key=b"", message_id="1", timestamp="1", body=text.encode(), signatures=text),
    )


def filled_in(data: QueryDict) -> object:
    form = EntryFilterForm(data, tenants=())
    return (
        posted_fields(data),
        expected_state(data, user_id=1, verb="revoke", subject="a"),
        form.is_valid(),
        [str(field) for field in form.shown],
    )


def proof(size: int) -> Any:
    """A proof with a long path and a long chain."""
    entry = dict.fromkeys(check_audit.NAMES, "1")
    zero = "00" * 32
    chain = [[position, 1, position, zero] for position in range(1, size // 80)]
    return {
        "format": "fencewatch-proof 1", "previous": zero, "chain": chain, "entry": entry, "seal": 1, "of": 1,
        "place": 1, "path": [zero] * (size // 64), "note": None,
    }  # fmt: skip


def read_in_pieces(data: bytes) -> None:
    """Read a request that arrives byte by byte."""
    incoming = Incoming(maximum=len(data))
    for place in range(len(data)):
        incoming.add(data[place : place + 1])


REQUESTS: Mapping[str, Input] = {
    "a long head": repeated("A: b\r\n", before="GET / HTTP/1.1\r\n"),
    "line ends": repeated("\r\n\r"),
    "small chunks": repeated("1\r\na\r\n", before="POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n"),
    "a large chunk": repeated("a", before="POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nFFFFFFFF\r\n"),
    "a body": repeated("a", before="POST / HTTP/1.1\r\nContent-Length: 99999999\r\n\r\n"),
}

PARSERS: Mapping[str, tuple[Callable[[Any], object], Mapping[str, Input]]] = {
    "messages": (message.read, {name: in_bytes(make) for name, make in (JSON | MESSAGES).items()}),
    "messages of kombu": (
        _unwrapped,
        {name: in_bytes(make) for name, make in JSON.items()}
        | {"base64": lambda size: json.dumps({"body": "A" * size, "properties": {"body_encoding": "base64"}}).encode()},
    ),
    "requests": (read_in_pieces, {name: in_bytes(make) for name, make in REQUESTS.items()}),
    "signatures": (signed, TEXTS),
    **{f"payloads under {rule}": (checked(schema), VALUES) for rule, schema in RULES.items()},
    "payloads in their one body": (lambda text: canonical(json.loads(text)), JSON),
    "paths that a handler names": (
        lambda text: masked(text, {}, {}),
        {"slashes": repeated("/"), "tildes": repeated("~1")},
    ),
    "errors whose message holds the payload": (
        lambda text: handler_errors.masked([text], [text, *text.split(",")]),
        {**TEXTS, "numbers": numbered("%06d"), "one sign": repeated("a")},
    ),
    "digests that people paste": (find.parse_query, TEXTS),
    "places in a list": (lambda text: cursors.unseal(text, of_list="work"), TEXTS),
    "forms": (filled_in, FORMS),
    "published checkpoints": (lambda text: read_published([text]), NOTES),
    "the checker's notes": (lambda text: check_audit.check_note(text, [("a", b"\0" * 4, b"\0" * 32)]), NOTES),
    "the checker's keys": (
        check_audit.read_key,
        {"base64": lambda size: f"a+b+{base64.b64encode(bytes(size)).decode()}"},
    ),
    "the checker's proofs": (lambda document: check_audit.check_proof(document, None), {"long": proof}),
}


def seconds(parse: Callable[[Any], object], given: Any) -> float:
    """The processor time that this thread needs to read the input. The parser may refuse it."""
    began = time.thread_time()
    with suppress(Exception):
        parse(given)
    return time.thread_time() - began


@pytest.mark.parametrize("parser", PARSERS)
def test_sixteen_times_the_input_takes_about_sixteen_times_as_long(parser: str) -> None:
    parse, inputs = PARSERS[parser]
    slow = {}
    gc.disable()  # garbage collection would disturb the measurement
    try:
        for name, make in inputs.items():
            small, large = make(SMALL), make(TIMES * SMALL)
            for _ in range(ROUNDS):  # one round without disturbance is enough
                slow[name] = seconds(parse, large) / seconds(parse, small)
                if slow[name] < MOST:
                    del slow[name]
                    break
    finally:
        gc.enable()

    assert not slow, f"{parser}: {TIMES} times the input takes so many times as long: {slow}"
