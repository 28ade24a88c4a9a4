"""The C2SP signed note format: a text, an empty line, and one line per signature. See https://c2sp.org/signed-note."""

import base64
import binascii
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from fencewatch.workitems.features.audit.signing_keys import PublicKey, SigningKey

DASH = "\N{EM DASH} "
PLAIN = "fencewatch-checkpoint 1"  # the prefix of an unsigned checkpoint line
# Matches one note in a text that may hold several, with other lines between them. Unsigned text matches too, so that
# the search never scans a line twice.
_NOTE = re.compile(rf"(?m)^(?P<body>(?:(?!{DASH}|{PLAIN} )[^\n]+\n)++)(?:\n(?P<signed>(?:{DASH}[^\n]+\n?)++))?")


@dataclass(frozen=True, kw_only=True)
class Signature:
    """One signature of a note, with the signing key's name and four-byte id (`mark`)."""

    name: str
    mark: bytes
    value: bytes


@dataclass(frozen=True, kw_only=True)
class Note:
    """A signed note. The signatures cover `body`, including its final newline."""

    body: str
    signatures: tuple[Signature, ...]

    def signed_by(self, key: PublicKey) -> bool:
        """Return True if the note has a valid signature from this key."""
        return any(
            (signature.name, signature.mark) == (key.name, key.mark) and key.fits(self.body.encode(), signature.value)
            for signature in self.signatures
        )

    def signer(self, keys: Iterable[PublicKey]) -> PublicKey | None:
        """Return the first of these keys that signed the note, or None."""
        return next((key for key in keys if self.signed_by(key)), None)

    @property
    def lines(self) -> list[str]:
        """The lines of the body."""
        return self.body.splitlines()


def signed(body: str, *keys: SigningKey) -> str:
    """Return `body` with a signature from each key appended. `body` must end with a newline and have no empty line."""
    lines = []
    for key in keys:
        encoded = base64.b64encode(key.public.mark + key.sign(body.encode())).decode()
        lines.append(f"{DASH}{key.name} {encoded}\n")
    return body + "\n" + "".join(lines)


def read_notes(text: str) -> Iterator[Note | tuple[int, str]]:
    """Lazily yield the signed notes in a text, and every other non-empty line as (line number, line)."""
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
    except binascii.Error, ValueError:
        return None
    return Signature(name=name, mark=octets[:4], value=octets[4:]) if len(octets) > 4 else None
