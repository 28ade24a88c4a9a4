"""The Ed25519 keys that sign checkpoints, each written as one line in the format of C2SP's signed notes.

A private key is in a file outside the database that only its owner may read. https://c2sp.org/signed-note
"""

import base64
import binascii
import hashlib
import os
import re
import secrets
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.text.files import BadText, read_path

ED25519 = b"\x01"
NAME = re.compile(r"[^\s+]{1,100}")
MAX_BYTES = 1 << 20  # of a file of keys
_PRIVATE = "PRIVATE+KEY+"


class BadKey(FencewatchError):
    """This is no key for checkpoints: `fencewatch audit key` makes one and prints its public line."""


@dataclass(frozen=True, kw_only=True)
class PublicKey:
    """The key that checks signatures. `name` identifies the log; a rotation keeps it."""

    name: str
    raw: bytes

    @property
    def mark(self) -> bytes:
        """The four bytes that distinguish keys of the same name."""
        return hashlib.sha256(self.name.encode() + b"\n" + ED25519 + self.raw).digest()[:4]

    @property
    def line(self) -> str:
        """The key as `name+mark+key`, which C2SP calls a verifier key."""
        return f"{self.name}+{self.mark.hex()}+{base64.b64encode(ED25519 + self.raw).decode()}"

    def fits(self, message: bytes, signature: bytes) -> bool:
        """Whether this key made the signature."""
        try:
            Ed25519PublicKey.from_public_bytes(self.raw).verify(signature, message)
        except InvalidSignature:
            return False
        return True


@dataclass(frozen=True, kw_only=True)
class SigningKey:
    """A private key with its name. Its `repr` never shows the key."""

    name: str
    seed: bytes = field(repr=False)

    @property
    def public(self) -> PublicKey:
        """The public key that belongs to it."""
        return PublicKey(name=self.name, raw=self._private.public_key().public_bytes_raw())

    @property
    def line(self) -> str:
        """The text of a key file."""
        encoded = base64.b64encode(ED25519 + self.seed).decode()
        return f"{_PRIVATE}{self.name}+{self.public.mark.hex()}+{encoded}"

    def sign(self, message: bytes) -> bytes:
        """The signature, 64 bytes. The same message always gives the same signature."""
        return self._private.sign(message)

    @property
    def _private(self) -> Ed25519PrivateKey:
        return Ed25519PrivateKey.from_private_bytes(self.seed)


def make_key(name: str) -> SigningKey:
    """Make a new key.

    Raises: BadKey for a name with a space or a plus sign, because those separate the fields of the line.
    """
    if not NAME.fullmatch(name):
        raise BadKey("a key's name has 1 to 100 characters without spaces and plus signs, such as ops.example/audit.")
    return SigningKey(name=name, seed=secrets.token_bytes(32))


def read_public(line: str) -> PublicKey:
    """Read a public line.

    Raises: BadKey when it is no public line, or when its mark does not fit.
    """
    parts = line.strip().split("+", 2)
    if len(parts) != 3 or not NAME.fullmatch(parts[0]):
        raise BadKey("this is no public key: `fencewatch audit key` prints one, name+mark+key.")
    found = PublicKey(name=parts[0], raw=_raw(parts[2]))
    if found.mark.hex() != parts[1]:
        raise BadKey("this public key's mark does not fit its name and key; copy the whole line again.")
    return found


def read_publics(lines: Iterable[str]) -> tuple[PublicKey, ...]:
    """Read public lines, without empty lines and lines that begin with #. Raises: BadKey."""
    return tuple(read_public(line) for line in lines if line.strip() and not line.lstrip().startswith("#"))


def read_trusted(path: Path) -> tuple[PublicKey, ...]:
    """Read a file of public lines. Raises: BadKey."""
    try:
        return read_publics(read_path(path, most_bytes=MAX_BYTES).splitlines())
    except BadText as error:
        raise BadKey(f"the file of keys {error}") from None


def read_key(path: Path) -> SigningKey:
    """Read a key file.

    Raises: BadKey when the file is absent, readable for others, or no key file. No message quotes the key.
    """
    try:
        if path.stat().st_mode & 0o077:
            raise BadKey(f"the key file {path.name} is open to others: `chmod 600` it, and rotate the key.")
        text = read_path(path, most_bytes=MAX_BYTES).strip()
    except OSError as error:
        raise BadKey(f"the key file {path.name} cannot be read: {error.strerror}.") from None
    except BadText as error:
        raise BadKey(f"the key file {path.name} {error}") from None
    parts = text.removeprefix(_PRIVATE).split("+", 2)
    if not text.startswith(_PRIVATE) or len(parts) != 3:
        raise BadKey
    found = SigningKey(name=parts[0], seed=_raw(parts[2]))
    if found.public.mark.hex() != parts[1]:
        raise BadKey(f"the key file {path.name} is damaged: its mark does not fit its key.")
    return found


def write_key(path: Path, key: SigningKey) -> None:
    """Write a key file that only its owner may read. An existing file is never overwritten. Raises: BadKey."""
    try:
        handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        raise BadKey(
            f"{path.name} is there already, and a key is never overwritten; `audit rotate-key` replaces one."
        ) from None
    except OSError as error:
        raise BadKey(f"the key file {path.name} cannot be written: {error.strerror}.") from None
    with os.fdopen(handle, "w") as file:
        file.write(key.line + "\n")
        file.flush()
        os.fsync(file.fileno())


def _raw(encoded: str) -> bytes:
    try:
        octets = base64.b64decode(encoded, validate=True)
    except (binascii.Error, ValueError):
        octets = b""
    if len(octets) != 33 or octets[:1] != ED25519:
        raise BadKey
    return octets[1:]
