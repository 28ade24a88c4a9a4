"""Search for items by real operation id, idempotency key or provider reference. The text is sent encrypted."""

import datetime
import hmac
import secrets
import unicodedata
from dataclasses import dataclass

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.errors import BadIdentifier
from fencewatch.workitems.identifiers import check_operation_id
from fencewatch.workitems.text.invisible import plain, visible
from fencewatch.workitems.text.pasted import trimmed

LABEL = b"fencewatch/search/1"
MAX_RESULTS = 20
_BLOCK = 32  # bytes of keystream from one HMAC-SHA256
_NONCE = 16
_FORMS = 8  # `fencewatch.search` takes this many spellings as typed, and as many without punctuation


@dataclass(frozen=True, kw_only=True)
class Searched:
    """The result of a search for items by a real id, with the digests of up to `MAX_RESULTS` matches.

    `outcome` is `applied`, `refused` or `busy`, and `because` is a reason code. `ended_state` and `ended_at` are set if
    the item was found but retention has already removed it.
    """

    outcome: str
    because: str | None = None
    digests: tuple[bytes, ...] = ()
    more: bool = False
    ended_state: str | None = None
    ended_at: datetime.datetime | None = None


def search(text: str, *, key: bytes, using: str = DASHBOARD) -> Searched:
    """Find items by a pasted id, key or reference. Try each spelling from `forms_for_item`, then those from `trimmed`.

    `key`, the dashboard's signing key, encrypts the id on its way to the database. Call inside
    `operator_context(writes=True)`, because the search is audited. Raises BadIdentifier, without echoing the text, if
    it cannot be an operation id.
    """
    nonce = secrets.token_bytes(_NONCE)
    typed = forms_for_item(text)
    others = [form for form in trimmed(text) if form not in typed]
    forms = [*typed, *[""] * (_FORMS - len(typed)), *others[:_FORMS]]
    masked = [mask(form, key=key, nonce=nonce, place=place) or None for place, form in enumerate(forms, start=1)]
    sql = "SELECT outcome, because, hits, ended_state, ended_at FROM fencewatch.search(%s::bytea[], %s)"
    outcome, because, hits, ended_state, ended_at = fetch_row(sql, [masked, nonce], using=using)
    return Searched(
        outcome=outcome,
        because=because,
        digests=tuple(bytes(digest) for digest in hits[:MAX_RESULTS]),
        more=len(hits) > MAX_RESULTS,
        ended_state=ended_state,
        ended_at=ended_at,
    )


def mask(text: str, *, key: bytes, nonce: bytes, place: int) -> bytes:
    """Encrypt a text for the database by XOR with a single-use HMAC keystream. `fencewatch.unmask` decrypts it."""
    octets = text.encode()
    blocks = range((len(octets) + _BLOCK - 1) // _BLOCK)
    stream = b"".join(
        hmac.digest(key, LABEL + nonce + place.to_bytes(4, "big") + block.to_bytes(4, "big"), "sha256")
        for block in blocks
    )
    return bytes(byte ^ key for byte, key in zip(octets, stream, strict=False))


def forms_for_item(text: str) -> list[str]:
    """Return up to eight spellings under which a pasted operation id may be stored, the literal one first.

    They differ in Unicode normalisation, whitespace and invisible characters. Raises BadIdentifier.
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
