"""The Ed25519 keys that sign checkpoints, in the one-line format of https://c2sp.org/signed-note.

The private key is stored outside the database, in a file that only its owner may read.
"""

import base64
import binascii
import hashlib
import os
import re
import secrets
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.text.files import BadText, read_path

if TYPE_CHECKING:  # cryptography is imported on use, because a worker seals the log without it
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

ED25519 = b"\x01"
NAME = re.compile(r"[^\s+]{1,100}")
MAX_BYTES = 1 << 20  # the size limit of a key file
_PRIVATE = "PRIVATE+KEY+"


class BadKey(FencewatchError):
    """This is no key for checkpoints: `fencewatch audit key` makes one and prints its public line."""


@dataclass(frozen=True, kw_only=True)
class PublicKey:
    """A public key that verifies checkpoints. `name` identifies the audit log, and stays the same across rotations."""

    name: str
    raw: bytes

    @property
    def mark(self) -> bytes:
        """The four-byte key id, which distinguishes keys with the same name."""
        return hashlib.sha256(self.name.encode() + b"\n" + ED25519 + self.raw).digest()[:4]

    @property
    def line(self) -> str:
        """The public key as one line, `name+key id+base64 key`: a verifier key in the C2SP signed note format."""
        return f"{self.name}+{self.mark.hex()}+{base64.b64encode(ED25519 + self.raw).decode()}"

    def fits(self, message: bytes, signature: bytes) -> bool:
        """Return True if `signature` is this key's valid signature of `message`."""
        from cryptography.exceptions import InvalidSignature
        from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

        try:
            Ed25519PublicKey.from_public_bytes(self.raw).verify(signature, message)
        except InvalidSignature:
            return False
        return True


@dataclass(frozen=True, kw_only=True)
class SigningKey:
    """A named private key that signs checkpoints. Its `repr` omits the secret."""

    name: str
    seed: bytes = field(repr=False)

    @property
    def public(self) -> PublicKey:
        """The matching public key."""
        return PublicKey(name=self.name, raw=self._private.public_key().public_bytes_raw())

    @property
    def line(self) -> str:
        """The private key as it is written to a key file."""
        encoded = base64.b64encode(ED25519 + self.seed).decode()
        return f"{_PRIVATE}{self.name}+{self.public.mark.hex()}+{encoded}"

    def sign(self, message: bytes) -> bytes:
        """Return the deterministic 64-byte Ed25519 signature of `message`."""
        return self._private.sign(message)

    @property
    def _private(self) -> Ed25519PrivateKey:
        from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

        return Ed25519PrivateKey.from_private_bytes(self.seed)


def make_key(name: str) -> SigningKey:
    """Generate a signing key. Raise BadKey if the name contains a space or `+`, which are field separators."""
    if not NAME.fullmatch(name):
        raise BadKey("a key's name has 1 to 100 characters without spaces and plus signs, such as ops.example/audit.")
    return SigningKey(name=name, seed=secrets.token_bytes(32))


def read_public(line: str) -> PublicKey:
    """Parse a public key line, `name+key id+base64 key`. Raise BadKey if it is malformed or the id does not match."""
    parts = line.strip().split("+", 2)
    if len(parts) != 3 or not NAME.fullmatch(parts[0]):
        raise BadKey("this is no public key: `fencewatch audit key` prints one, name+mark+key.")
    found = PublicKey(name=parts[0], raw=_raw(parts[2]))
    if found.mark.hex() != parts[1]:
        raise BadKey("this public key's mark does not fit its name and key; copy the whole line again.")
    return found


def read_trusted(path: Path) -> tuple[PublicKey, ...]:
    """Read a file of public keys, one per line, skipping empty lines and `#` comments. Raises BadKey."""
    try:
        lines = read_path(path, most_bytes=MAX_BYTES).splitlines()
    except BadText as error:
        raise BadKey(f"the file of keys {error}") from None
    return tuple(read_public(line) for line in lines if line.strip() and not line.lstrip().startswith("#"))


def read_key(path: Path) -> SigningKey:
    """Read a private key file. Raise BadKey (never quoting the key) if it is missing, invalid or open to others."""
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
    """Write a new private key file with mode 0600. Raise BadKey if the file exists or cannot be written."""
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
    except binascii.Error, ValueError:
        octets = b""
    if len(octets) != 33 or octets[:1] != ED25519:
        raise BadKey
    return octets[1:]
