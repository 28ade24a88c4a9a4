"""A file in the database that only the pages can read.

The file holds real keys and perhaps names. So each part is compressed and encrypted with a key that is made from the
secret key of the pages, which the database and its backups do not have.
"""

import hmac
import zlib
from collections.abc import Iterator
from functools import partial
from typing import IO
from uuid import UUID

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from django.conf import settings

PART_BYTES = 1_000_000
_LABEL = b"fencewatch/report/1"


def parts_of(file: IO[bytes]) -> Iterator[bytes]:
    """The parts of a file, from its beginning."""
    file.seek(0)
    return iter(partial(file.read, PART_BYTES), b"")


def seal(part: bytes, *, report: UUID, number: int) -> bytes:
    """Encrypt one part. Each number of a report is used once, so it can be the nonce."""
    return _cipher(report).encrypt(number.to_bytes(12), zlib.compress(part, 1), None)


def unseal(sealed: bytes, *, report: UUID, number: int) -> bytes:
    """The part that was encrypted."""
    return zlib.decompress(_cipher(report).decrypt(number.to_bytes(12), sealed, None))


def _cipher(report: UUID) -> AESGCM:
    return AESGCM(hmac.digest(settings.SECRET_KEY.encode(), _LABEL + report.bytes, "sha256"))
