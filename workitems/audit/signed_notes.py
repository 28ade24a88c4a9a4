"""Signed notes: a text, an empty line, and a line for each signature. https://c2sp.org/signed-note"""

import base64
import binascii
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from fencewatch.workitems.audit.signing_keys import PublicKey, SigningKey

DASH = "\N{EM DASH} "
PLAIN = "fencewatch-checkpoint 1"  # the start of a checkpoint line without a signature
# A note has text lines, an empty line and signature lines. Notes may follow each other, with other lines between them.
# Text without signatures matches too, so that the search reads no line twice.
_NOTE = re.compile(rf"(?m)^(?P<body>(?:(?!{DASH}|{PLAIN} )[^\n]+\n)++)(?:\n(?P<signed>(?:{DASH}[^\n]+\n?)++))?")


@dataclass(frozen=True, kw_only=True)
class Signature:
    """The name and the mark of the key that signed, and the signature."""

    name: str
    mark: bytes
    value: bytes


@dataclass(frozen=True, kw_only=True)
class Note:
    """A text with its signatures. `body` ends with a line break, which is signed too."""

    body: str
    signatures: tuple[Signature, ...]

    def signed_by(self, key: PublicKey) -> bool:
        """Whether this key signed exactly this text."""
        return any(
            (signature.name, signature.mark) == (key.name, key.mark) and key.fits(self.body.encode(), signature.value)
            for signature in self.signatures
        )

    def signer(self, keys: Iterable[PublicKey]) -> PublicKey | None:
        """The first of these keys that signed the note, or None."""
        return next((key for key in keys if self.signed_by(key)), None)

    @property
    def lines(self) -> list[str]:
        """The lines of the text."""
        return self.body.splitlines()


def signed(body: str, *keys: SigningKey) -> str:
    """The text of a note signed with these keys. `body` must end with a line break and have no empty line."""
    lines = []
    for key in keys:
        encoded = base64.b64encode(key.public.mark + key.sign(body.encode())).decode()
        lines.append(f"{DASH}{key.name} {encoded}\n")
    return body + "\n" + "".join(lines)


def read_notes(text: str) -> Iterator[Note | tuple[int, str]]:
    """The signed notes in a text, and the other lines with their numbers. One at a time, so a reader can stop early."""
    end, number = 0, 1
    for found in _NOTE.finditer(text):
        if found["signed"]:
            yield from _lines(text[end : found.start()], number)
            signatures = tuple(filter(None, map(_signature, found["signed"].splitlines())))
            yield Note(body=found["body"], signatures=signatures)
            number += text.count("\n", end, found.end())
            end = found.end()
    yield from _lines(text[end:], number)


def _lines(text: str, first: int) -> Iterator[tuple[int, str]]:
    return ((number, line.strip()) for number, line in enumerate(text.split("\n"), first) if line.strip())


def _signature(line: str) -> Signature | None:
    name, _, encoded = line.removeprefix(DASH).partition(" ")
    try:
        octets = base64.b64decode(encoded, validate=True)
    except (binascii.Error, ValueError):
        return None
    return Signature(name=name, mark=octets[:4], value=octets[4:]) if len(octets) > 4 else None
