"""Encryption of stored provider reports, which hold real payment ids and perhaps personal names.

Each chunk is compressed, then encrypted with a key derived from Django's SECRET_KEY, which neither the database nor its
backups contain.
"""

import hmac
import zlib
from collections.abc import Iterator
from functools import partial
from typing import IO
from uuid import UUID

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from fencewatch.workitems.conf import options

PART_BYTES = 1_000_000
_LABEL = b"fencewatch/report/1"


def parts_of(file: IO[bytes]) -> Iterator[bytes]:
    """Return an iterator over a file's chunks, from its start."""
    file.seek(0)
    return iter(partial(file.read, PART_BYTES), b"")


def seal(part: bytes, *, report: UUID, number: int) -> bytes:
    """Compress and encrypt chunk `number` of a report. The number is a safe nonce, as each report has its own key."""
    return _cipher(report).encrypt(number.to_bytes(12), zlib.compress(part, 1), None)


def unseal(sealed: bytes, *, report: UUID, number: int) -> bytes:
    """Decrypt and decompress chunk `number` of a stored provider report."""
    return zlib.decompress(_cipher(report).decrypt(number.to_bytes(12), sealed, None))


def _cipher(report: UUID) -> AESGCM:
    return AESGCM(hmac.digest(options.SECRET_KEY.encode(), _LABEL + report.bytes, "sha256"))
