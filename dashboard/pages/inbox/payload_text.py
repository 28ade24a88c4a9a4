"""A revealed payload as the text that the editor starts with, or the reason why there is none."""

import hashlib
import json
import re
from dataclasses import asdict, dataclass

from django.core.signing import BadSignature, Signer

from fencewatch.dashboard.services.reveals import Part
from fencewatch.workitems.jobs.payloads import Unparseable, parse
from fencewatch.workitems.text.readable import indented

PAYLOAD_SHOWN = 100_000  # bytes

_CONTROL = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f]")
_ESCAPED = re.compile(r"\\x[0-9a-f]{2}")
_BY_HAND = "Enter the whole new payload."


@dataclass(frozen=True, kw_only=True)
class Original:
    """The payload to replace. It travels in the editor's form, because a reveal lasts a minute and nothing stores it."""

    text: str | None = None
    note: str = ""  # why there is no text, or how it differs from what was enqueued
    is_final: bool = False  # another reveal would give the same

    def signed(self, subject: str) -> str:
        """Return the value of the form's hidden field, which only `read` with the same `subject` accepts."""
        return _signer(subject).sign_object(asdict(self))

    @classmethod
    def read(cls, signed: str, subject: str) -> Original:
        """Parse a value of `signed`. Anything else counts as a payload that was not revealed."""
        try:
            return cls(**_signer(subject).unsign_object(signed))
        except BadSignature:
            return cls()


def original_of(found: Part, *, payload_hash: str) -> Original:
    """Prepare the result of a granted reveal for the editor. `payload_hash` is the item's, in hexadecimal."""
    body = found.value
    if body is None:
        return Original(note=_why_missing(found), is_final=found.is_absent)
    if len(body) > PAYLOAD_SHOWN:
        note = (
            f"The payload has {len(body):,} bytes, and the editor opens up to {PAYLOAD_SHOWN:,}. Paste a corrected one"
            " of up to 1 MiB, or send a file with `fencewatch work replace`. The API's reveal returns the whole payload."
        )
        return Original(note=note, is_final=True)
    encoding = _encoding(body)
    decoded = body.decode(encoding, "backslashreplace")
    # JSON has no escape \x, so a payload is refused until each of them is corrected.
    text = _CONTROL.sub(lambda control: f"\\x{ord(control[0]):02x}", re.sub(r"\r\n?", "\n", decoded))
    unreadable = len(_ESCAPED.findall(text)) - body.count(b"\\x")
    if unreadable * 5 > len(body) and not text.lstrip().startswith("{"):
        return Original(note=f"The payload is binary data of {len(body):,} bytes, not text. {_BY_HAND}", is_final=True)
    notes = {
        "The stored payload is not the one that was enqueued: its hash differs. Check every value.": (
            hashlib.sha256(body).hexdigest() != payload_hash
        ),
        "The payload is empty.": not body,
        "Its byte order mark is left out.": encoding == "utf-8-sig",
        f"It was read as {encoding.upper()}, and is sent as UTF-8.": not encoding.startswith("utf-8"),
        "Bytes that are not text appear like `\\xfc`. Type the right character for each.": unreadable > 0,
    }
    return Original(text=_laid_out(text), note=" ".join(note for note in notes if notes[note]), is_final=True)


def _encoding(body: bytes) -> str:
    """Return UTF-16 or UTF-32 only if that makes the bytes begin like JSON, since almost any bytes are valid UTF-16."""
    guess = json.detect_encoding(body)
    return guess if body.decode(guess, "replace").lstrip().startswith(("{", "[")) else "utf-8"


def _why_missing(found: Part) -> str:
    if found.is_absent:
        return f"The payload is missing: it was erased, or never stored here. {_BY_HAND}"
    if found.misconfigured:
        return f"This server cannot read the payload store. {found.misconfigured} {_BY_HAND}"
    if found.is_unreachable:
        return "The payload store does not answer. Reveal it again in a minute, or enter the whole new payload."
    return "A reveal lasts one minute, and this one is over. Reveal it again."


def _laid_out(text: str) -> str:
    """Indent a payload, unless a worker could not parse it."""
    try:
        parse(text.encode())
    except Unparseable:
        return text
    return indented(text)


def _signer(subject: str) -> Signer:
    return Signer(salt=f"fencewatch.original.{subject}")
