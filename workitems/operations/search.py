"""Search by a raw operation id.

It is masked on its way to the database, since only the database has the tenants' keys.
"""

import datetime
import hmac
import secrets
import unicodedata
from dataclasses import dataclass

from django.db import connections

from fencewatch.workitems.errors import BadIdentifier
from fencewatch.workitems.identifiers import check_operation_id
from fencewatch.workitems.text.invisible import plain, visible

LABEL = b"fencewatch/search/1"
MOST = 20
_BLOCK = 32  # bytes of keystream from one HMAC-SHA256
_NONCE = 16


@dataclass(frozen=True, kw_only=True)
class Searched:
    """The answer to a search: `applied`, `refused` or `busy`, the reason, and at most `MOST` digests of items.

    `ended_state` and `ended_at` belong to an item that retention has removed.
    """

    outcome: str
    because: str | None = None
    digests: tuple[bytes, ...] = ()
    more: bool = False
    ended_state: str | None = None
    ended_at: datetime.datetime | None = None


def search(text: str, *, key: bytes, using: str = "default") -> Searched:
    """Find items by the operation id that a person pasted, in each of its forms.

    `key` is the key that signs contexts. This runs inside a signed context that may write, since it leaves an audit
    entry.

    Raises: BadIdentifier for a text that cannot be an operation id. The message does not repeat it.
    """
    nonce = secrets.token_bytes(_NONCE)
    masked = [mask(form, key=key, nonce=nonce, place=place) for place, form in enumerate(forms_of(text), start=1)]
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT outcome, because, hits, ended_state, ended_at FROM fencewatch.search(%s::bytea[], %s)",
            [masked, nonce],
        )
        outcome, because, hits, ended_state, ended_at = cursor.fetchone()
    return Searched(
        outcome=outcome,
        because=because,
        digests=tuple(bytes(digest) for digest in hits[:MOST]),
        more=len(hits) > MOST,
        ended_state=ended_state,
        ended_at=ended_at,
    )


def mask(text: str, *, key: bytes, nonce: bytes, place: int) -> bytes:
    """XOR with a keystream that is used once. `fencewatch.unmask` reverses it."""
    octets = text.encode()
    blocks = range((len(octets) + _BLOCK - 1) // _BLOCK)
    stream = b"".join(
        hmac.digest(key, LABEL + nonce + place.to_bytes(4, "big") + block.to_bytes(4, "big"), "sha256")
        for block in blocks
    )
    return bytes(byte ^ key for byte, key in zip(octets, stream, strict=False))


def forms_of(text: str) -> list[str]:
    """The forms in which an operation may have been stored that a person typed or pasted: at most eight, and the most
    literal one first.

    Raises: BadIdentifier.
    """
    bare = text.strip()
    check_operation_id(bare)
    forms = [text, *_normal_forms(bare), visible(bare), *_normal_forms(plain(bare))]
    found = []
    for form in dict.fromkeys(forms):
        try:
            check_operation_id(form)
        except BadIdentifier:
            continue  # this form is empty, or too long for an id
        found.append(form)
    return found


def _normal_forms(text: str) -> tuple[str, str, str]:
    return text, unicodedata.normalize("NFC", text), unicodedata.normalize("NFD", text)
