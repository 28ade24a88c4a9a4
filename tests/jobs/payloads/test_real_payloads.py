"""Real JSON of other senders: valid payloads run exactly as they were enqueued, and broken ones are quarantined."""

import hashlib
import itertools
import json
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencewatch.workitems.jobs import JobType, Target, Work
from fencewatch.workitems.jobs.payloads import LIMIT_BYTES, NotUnderstood, canonical, check
from fencewatch.workitems.jobs.payloads.structure import preview
from fencewatch.workitems.states import QuarantineReason
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one, work_until_idle
from tests.factories.jobs import define_and_sync, enqueue, state_and_outcome
from tests.jobs.github_examples import PERMISSIVE, Example, examples, strict

ALL = examples()
ONE_OF_EACH = tuple({example.event: example for example in ALL}.values())
SAMPLE = ALL[::16]


def checked(body: bytes | None, schemas: Any = PERMISSIVE) -> Any:
    return check(body=body, payload_hash=hashlib.sha256(body or b"").digest(), schemas=schemas)


def pretty(example: Example) -> bytes:
    return json.dumps(example.value, indent=4, ensure_ascii=False).encode()


# ---------------------------------------------------------------------------------------------------------------------
# Valid payloads
# ---------------------------------------------------------------------------------------------------------------------
def test_all_examples_are_present() -> None:
    assert len(ALL) == 329
    assert len(ONE_OF_EACH) == 58


def exact_text(value: Any) -> str:
    """A text in which 1, 1.0 and true differ. In Python they are equal."""
    return json.dumps(value, sort_keys=True)


@pytest.mark.parametrize("write", [lambda e: e.body, lambda e: canonical(e.value), pretty], ids=["sent", "canonical", "pretty"])  # fmt: skip
def test_every_example_is_read_as_exactly_what_was_sent(write: Callable[[Example], bytes]) -> None:
    for example in ALL:
        body, sent = write(example), exact_text(example.value)
        for schemas in (PERMISSIVE, strict(example.event)):
            assert exact_text(checked(body, schemas)) == sent


def test_an_example_of_another_event_does_not_fit_and_shows_no_value() -> None:
    for example, other in itertools.pairwise(ONE_OF_EACH):
        fault = checked(example.body, strict(other.event))
        assert fault.reason == QuarantineReason.SCHEMA_INVALID
        assert "codertocat" not in repr(fault).lower()
        shown = preview(example.body, strict(other.event))
        assert shown.faults
        assert "codertocat" not in repr(shown).lower()


def test_an_example_of_each_event_runs_once_with_its_exact_payload(tenants: tuple[str, str]) -> None:
    ran: dict[tuple[str, str], bytes] = {}

    def keeps(work: Work) -> str:
        ran[work.tenant_id, work.operation_id] = canonical(work.payload)
        return "kept"

    job = define_and_sync(Target.A, keeps, schema=PERMISSIVE)
    for tenant in tenants:
        for number, example in enumerate(ONE_OF_EACH):
            enqueue(tenant, f"op-{number}", job=job, body=example.body)

    assert work_until_idle([job], seconds=60, concurrency=5) == {ClaimOutcome.COMPLETED: 2 * len(ONE_OF_EACH)}
    for tenant in tenants:
        assert [ran[tenant, f"op-{n}"] for n in range(len(ONE_OF_EACH))] == [canonical(e.value) for e in ONE_OF_EACH]


# ---------------------------------------------------------------------------------------------------------------------
# Broken payloads
# ---------------------------------------------------------------------------------------------------------------------
def member(text: bytes) -> Callable[[bytes], bytes]:
    """Add a member at the end of an object."""
    return lambda body: body.rstrip()[:-1] + b',"more":' + text + b"}"


def as_text(encoding: str) -> Callable[[bytes], bytes]:
    return lambda body: body.decode().encode(encoding, "replace")


BROKEN: dict[str, tuple[Callable[[bytes], bytes], str]] = {
    "UTF-16 with its mark": (as_text("utf-16"), "utf8"),
    "UTF-32 with its mark": (as_text("utf-32"), "utf8"),
    "UTF-16 without a mark": (lambda body: body.decode().encode("ascii", "replace").decode().encode("utf-16-le"), "json"),
    "UTF-32 without a mark": (as_text("utf-32-be"), "json"),
    "latin-1": (lambda body: member('"Zo\u00eb"'.encode("latin-1"))(as_text("latin-1")(body)), "utf8"),
    "a byte order mark": (lambda body: b"\xef\xbb\xbf" + body, "no_byte_order_mark"),
    "a key twice": (lambda body: b'{"version":1,' + body[1:], "unique_keys"),
    "a key twice, far inside": (member(b'[{"a":{"b":1,"\\u0062":1}}]'), "unique_keys"),
    "NaN": (member(b"NaN"), "finite_numbers"),
    "Infinity": (member(b"Infinity"), "finite_numbers"),
    "-Infinity": (member(b"-Infinity"), "finite_numbers"),
    "1e999": (member(b"1e999"), "finite_numbers"),
    "a double's loss": (member(b"9007199254740993.0"), "exact_numbers"),
    "5,000 digits": (member(b"9" * 5_000), "json"),
    "half a surrogate pair": (member(b'"\\ud83d"'), "whole_surrogate_pairs"),
    "the other half, as a key": (member(b'{"\\udE00":1}'), "whole_surrogate_pairs"),
    "halves in wrong order": (member(b'"\\ude00\\ud83d"'), "whole_surrogate_pairs"),
    "a surrogate in UTF-8": (member(b'"\xed\xa0\x80"'), "utf8"),
    "overlong UTF-8": (member(b'"\xc0\xaf"'), "utf8"),
    "20 MB": (member(b'"' + b"x" * 20_000_000 + b'"'), "size"),
    "100,000 levels of arrays": (member(b"[" * 100_000 + b"]" * 100_000), "depth"),
    "100,000 levels of objects, never closed": (lambda body: b'{"a":' * 100_000, "depth"),
    "a second value": (lambda body: body + b"{}", "json"),
    "a comma at the end": (lambda body: body.rstrip()[:-1] + b",}", "json"),
    "a letter at the end": (lambda body: body + b"x", "json"),
    "single quotes": (lambda body: body.replace(b'"', b"'"), "json"),
    "keys without quotes": (lambda body: b"{version:1}", "json"),
    "a comment": (lambda body: b"{/* c */" + body[1:], "json"),
    "a comment in front": (lambda body: b"// c\n" + body, "json"),
    "NUL at the end": (lambda body: body + b"\x00", "json"),
    "NUL in front": (lambda body: b"\x00" + body, "json"),
    "NUL in a string": (member(b'"a\x00b"'), "json"),
    "a line break in a string": (member(b'"a\nb"'), "json"),
    "a leading zero": (member(b"01"), "json"),
    "a plus sign": (member(b"+1"), "json"),
    "hexadecimal": (member(b"0x10"), "json"),
    "Python's True": (member(b"True"), "json"),
    "an unknown escape": (member(b'"\\x41"'), "json"),
    "empty": (lambda body: b"", "json"),
    "white space": (lambda body: b" \t\r\n", "json"),
    "white space of another kind": (lambda body: b"\xc2\xa0" + body, "json"),
    "an array": (lambda body: b"[" + body + b"]", "object"),
    "a string": (lambda body: json.dumps(body.decode()).encode(), "object"),
    "a number": (lambda body: b"1", "object"),
    "null": (lambda body: b"null", "object"),
    "form fields": (lambda body: b"payload=%7B%22version%22%3A1%7D", "json"),
    "gzip": (lambda body: b"\x1f\x8b\x08" + body, "utf8"),
}  # fmt: skip


@pytest.mark.parametrize("name", BROKEN)
def test_each_kind_of_damage_is_unparseable_by_its_own_rule(name: str) -> None:
    breaks, rule = BROKEN[name]
    for example in SAMPLE:
        body = breaks(example.body)
        assert checked(body) == NotUnderstood(QuarantineReason.UNPARSEABLE, {"rule": rule}), example.event
        shown = preview(body, PERMISSIVE)
        assert (shown.reason, shown.rule) == (QuarantineReason.UNPARSEABLE, rule)
        assert "codertocat" not in repr(shown).lower()


def test_a_payload_without_its_end_is_never_accepted() -> None:
    for example in SAMPLE:
        for end in range(0, len(example.body), max(1, len(example.body) // 60)):
            fault = checked(example.body[:end])
            assert fault.reason == QuarantineReason.UNPARSEABLE
            assert fault.detail["rule"] in {"json", "utf8"}


def test_a_payload_without_its_beginning_is_never_accepted() -> None:
    for example in SAMPLE:
        for start in range(1, len(example.body), max(1, len(example.body) // 60)):
            fault = checked(example.body[start:])
            assert isinstance(fault, NotUnderstood)
            assert fault.reason in {QuarantineReason.UNPARSEABLE, QuarantineReason.UNKNOWN_VERSION}


@pytest.mark.parametrize("number", [2**53 + 1, 2**63 - 1, 2**63, 2**64, -(2**63) - 1])
def test_a_large_whole_number_is_read_exactly(number: int) -> None:
    for example in SAMPLE:
        body = member(b"%d" % number)(example.body)
        assert checked(body)["more"] == number
        assert checked(body, strict(example.event)).reason == QuarantineReason.SCHEMA_INVALID
        bounded = {1: {"properties": {"more": {"minimum": -(2**53) + 1, "maximum": 2**53 - 1}}}}
        assert checked(body, bounded).detail["path"] == "/more"


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (b'"\\ud83d\\ude00"', "\U0001f600"),
        ('"\U0001f600"'.encode(), "\U0001f600"),
        (b'"\\u0000"', "\x00"),
        (b'"\\ufeff"', "\ufeff"),
        (b"-0", 0),
        (b"1.5E+2", 150.0),
        (b'{"__proto__":{"":[]}}', {"__proto__": {"": []}}),
        (b'"</script>\\u2028"', "</script>\u2028"),
    ],
)
def test_unusual_but_valid_json_is_read_exactly(text: bytes, value: Any) -> None:
    for example in SAMPLE:
        assert checked(member(text)(example.body)) == {**example.value, "more": value}


# ---------------------------------------------------------------------------------------------------------------------
# Random damage
# ---------------------------------------------------------------------------------------------------------------------
SMALL = sorted((example.body for example in ALL), key=len)[:40]


@st.composite
def mutated(draw: st.DrawFn) -> tuple[bytes, bytes]:
    """A payload, and the same payload with some bytes changed, inserted, removed or moved."""
    whole = draw(st.sampled_from(SMALL))
    body = bytearray(whole)
    for _ in range(draw(st.integers(1, 4))):
        position = draw(st.integers(0, len(body) - 1))
        match draw(st.sampled_from(["flip", "put in", "remove", "move", "sign"])):
            case "flip":
                body[position] ^= 1 << draw(st.integers(0, 7))
            case "put in":
                body[position:position] = draw(st.binary(min_size=1, max_size=4))
            case "remove":
                del body[position : position + draw(st.integers(1, 20))]
            case "move":
                part = body[position : position + 10]
                del body[position : position + 10]
                body += part
            case _:
                body[position] = draw(st.sampled_from(b'{}[]",:\\0123456789-+.eEtfn \n'))
        if not body:
            break
    return whole, bytes(body)


def read_strictly(body: bytes) -> Any:
    """Read the body with Python's json module and strict rules. Raises ValueError."""

    def unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        if len({key for key, _ in pairs}) != len(pairs):
            raise ValueError("a key twice")
        return dict(pairs)

    def no(text: str) -> Any:
        raise ValueError(text)

    value = json.loads(body.decode("utf-8"), object_pairs_hook=unique, parse_constant=no)
    json.dumps(value, ensure_ascii=False).encode()
    json.dumps(value, allow_nan=False)
    return value


@given(mutated())
def test_random_damage_is_a_hash_mismatch_and_is_never_misread(pair: tuple[bytes, bytes]) -> None:
    whole, body = pair
    if body != whole:
        fault = check(body=body, payload_hash=hashlib.sha256(whole).digest(), schemas=PERMISSIVE)
        assert fault == NotUnderstood(QuarantineReason.HASH_MISMATCH, {"rule": "sha256"})
    try:
        expected = read_strictly(body)
    except ValueError:
        expected = None
    found = checked(body)
    preview(body, PERMISSIVE)
    if not isinstance(found, NotUnderstood):
        assert found == expected
    elif isinstance(expected, dict) and found.detail["rule"] != "exact_numbers":
        assert found.reason == QuarantineReason.UNKNOWN_VERSION
        assert expected.get("version") != 1 or isinstance(expected["version"], float | bool)


@given(st.binary(max_size=300), st.binary(min_size=32, max_size=32))
def test_any_random_bytes_get_a_reason_for_quarantine(body: bytes, payload_hash: bytes) -> None:
    assert check(body=body, payload_hash=payload_hash, schemas=PERMISSIVE) == NotUnderstood(
        QuarantineReason.HASH_MISMATCH, {"rule": "sha256"}
    )
    assert isinstance(checked(body), NotUnderstood)


# ---------------------------------------------------------------------------------------------------------------------
# With a worker and the database
# ---------------------------------------------------------------------------------------------------------------------
def run_all(tenants: tuple[str, str], job: JobType, bodies: list[bytes]) -> list[tuple[str, str | None]]:
    for number, body in enumerate(bodies):
        enqueue(tenants[0], f"op-{number}", job=job, body=body)
    work_until_idle([job], seconds=60)
    return [state_and_outcome(tenants[0], f"op-{number}") for number in range(len(bodies))]


def test_a_worker_quarantines_every_kind_of_damage(tenants: tuple[str, str]) -> None:
    called: list[Work] = []
    job = define_and_sync(Target.B, lambda work: called.append(work) or "done", schema=PERMISSIVE)
    example = SMALL[0]
    bodies = [breaks(example) for name, (breaks, _) in BROKEN.items() if name != "20 MB"]

    assert run_all(tenants, job, bodies) == [("quarantined", "unparseable")] * len(bodies)
    assert called == []


def test_a_worker_hands_unusual_values_exactly_to_the_handler(tenants: tuple[str, str]) -> None:
    seen: list[Any] = []
    job = define_and_sync(Target.B, lambda work: seen.append(work.payload["more"]) or "done", schema=PERMISSIVE)
    texts = [b"%d" % 2**64, b'"\\u0000"', b'"\\ud83d\\ude00"', b"0.10"]

    assert run_all(tenants, job, [member(t)(SMALL[0]) for t in texts]) == [("succeeded", "done")] * 4
    assert seen == [2**64, "\x00", "\U0001f600", 0.1]


def test_a_payload_of_20_mb_in_the_table_is_quarantined(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.A, schema=PERMISSIVE)
    body = member(b'"' + b"x" * 20_000_000 + b'"')(SMALL[0])
    assert len(body) > 19 * LIMIT_BYTES
    superuser.execute(
        "INSERT INTO payload (tenant_id, payload_ref, body) VALUES (%s, 'payload of op-1', %s)", [tenants[0], body]
    )
    enqueue(tenants[0], job=job, body=body, keep=False)

    ran = run_one(job)
    assert ran is not None
    assert ran.ended == ClaimOutcome.QUARANTINED
    assert state_and_outcome(tenants[0]) == ("quarantined", "unparseable")
