"""Identifiers: which texts can be one, and the keyed digests that stand for them outside the database.

Each digest is HMAC-SHA256 over a label and over parts with their length before them. So no separator inside an id can
make two identities equal, and a digest for one purpose is useless for another. The database computes the same digests
on insert (`db/guards/identity.sql`, `protocol/keys.sql`), and tests compare both.
"""

import base64
import hashlib
import hmac
from uuid import UUID

from fencewatch.workitems.errors import BadIdentifier

OPERATION_ID_CHARS = 1_000
OPERATION_ID_BYTES = 2_500  # the limit of an index entry that also holds the tenant
TENANT_ID_CHARS = 100
TENANT_ID_BYTES = 128
REFERENCE_CHARS = 2_000
REFERENCE_BYTES = 2_550  # the same limit; an own reference adds 26 characters to an operation id

ITEM_LABEL = b"fencewatch/item/1"
TENANT_LABEL = b"fencewatch/tenant/1"
REFERENCE_LABEL = b"fencewatch/reference/1"
KEY_LABEL = b"fencewatch/key/1"
UUID_KEY_LABEL = b"fencewatch/key/2"
TASK_LABEL = b"fencewatch/task/1"

_BLOCK = 64  # bytes in a SHA-256 block


def check_operation_id(operation_id: str) -> None:
    """Refuse an operation id that the database cannot hold.

    Raises: BadIdentifier if it is no text, is empty, holds NUL or half of a surrogate pair, or is longer than 1,000
    characters or 2,500 bytes. The message never repeats the id.
    """
    _check("operation_id", operation_id, chars=OPERATION_ID_CHARS, octets=OPERATION_ID_BYTES)


def check_tenant_id(tenant_id: str) -> None:
    """Refuse a tenant id that the database cannot hold: more than 100 characters or 128 bytes.

    Raises: BadIdentifier.
    """
    _check("tenant_id", tenant_id, chars=TENANT_ID_CHARS, octets=TENANT_ID_BYTES)


def check_reference(payload_ref: str) -> None:
    """Refuse a payload reference that the database cannot hold: more than 2,000 characters or 2,550 bytes.

    Raises: BadIdentifier.
    """
    _check("payload_ref", payload_ref, chars=REFERENCE_CHARS, octets=REFERENCE_BYTES)


def _check(field: str, value: object, *, chars: int, octets: int) -> None:
    if not isinstance(value, str):
        raise BadIdentifier(f"{field} must be text, not {type(value).__name__}; give a string.")
    if not value:
        raise BadIdentifier(f"{field} is empty; give the identity that the business intent has.")
    if "\x00" in value:
        raise BadIdentifier(f"{field} holds a NUL character, which no database text can; remove it at the producer.")
    if len(value) > chars:
        raise BadIdentifier(f"{field} has {len(value):,} characters; the limit is {chars:,}.")
    try:
        size = len(value.encode())
    except UnicodeEncodeError:
        raise BadIdentifier(
            f"{field} holds half of a surrogate pair, which is not text; mend it at the producer."
        ) from None
    if size > octets:
        raise BadIdentifier(f"{field} takes {size:,} bytes in UTF-8; the limit is {octets:,}.")


def is_storable(text: str) -> bool:
    """Whether the database can hold this text: it has no NUL character and no half of a surrogate pair."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return "\x00" not in text


def content_reference(*, operation_id: str, payload_hash: bytes) -> str:
    """A payload reference that differs for each operation and for each content."""
    return own_reference(f"intake/{payload_hash.hex()[:18]}", operation_id=operation_id)


def own_reference(prefix: str, *, operation_id: str) -> str:
    """A payload reference that belongs to one operation.

    The database knows it by its form (`payload_is_shared`): 26 characters, then the operation's id. So it needs no
    index for it.
    """
    assert len(prefix) == 25, prefix
    return f"{prefix}/{operation_id}"


def pads(key: bytes) -> tuple[bytes, bytes]:
    """The inner and outer pad of an HMAC-SHA256 key (RFC 2104). The database stores these.

    They are as secret as the key.
    """
    block = (hashlib.sha256(key).digest() if len(key) > _BLOCK else key).ljust(_BLOCK, b"\0")
    return bytes(b ^ 0x36 for b in block), bytes(b ^ 0x5C for b in block)


def _message(label: bytes, *parts: str) -> bytes:
    return label + b"".join(len(part).to_bytes(4, "big") + part for part in (p.encode() for p in parts))


def _digest(key: bytes, label: bytes, *parts: str) -> bytes:
    return hmac.digest(key, _message(label, *parts), "sha256")


def identity_key(*, tenant_id: str, operation_id: str) -> str:
    """The old form of an idempotency key: 64 hexadecimal digits, which are the same in every installation.

    They do not depend on the tenant's key: if that is rotated, a provider would get a new key and no longer drop
    repeats.
    """
    return hashlib.sha256(_message(KEY_LABEL, tenant_id, operation_id)).hexdigest()


def uuid_key(namespace: UUID, *, tenant_id: str, operation_id: str) -> str:
    """The idempotency key of an operation in the installation with this namespace.

    It has the marks of a version 4 UUID, since some providers take no other.
    """
    digits = hashlib.sha256(_message(UUID_KEY_LABEL + namespace.bytes, tenant_id, operation_id)).hexdigest()
    return str(UUID(f"{digits[:12]}4{digits[13:16]}8{digits[17:32]}"))


def item_digest(key: bytes, *, tenant_id: str, operation_id: str) -> bytes:
    """The 32 bytes that stand for an operation in pages, links, logs and metrics, under its tenant's key."""
    return _digest(key, ITEM_LABEL, tenant_id, operation_id)


def tenant_digest(key: bytes, *, tenant_id: str) -> bytes:
    """The 32 bytes that stand for a tenant, under the tenant's first key."""
    return _digest(key, TENANT_LABEL, tenant_id)


def reference_digest(key: bytes, *, tenant_id: str, payload_ref: str) -> bytes:
    """The 32 bytes that stand for a payload reference, which often holds an id or a name."""
    return _digest(key, REFERENCE_LABEL, tenant_id, payload_ref)


def task_digest(key: bytes, *, task_id: str) -> bytes:
    """The 32 bytes that stand for the id of a Celery task that an application chose by itself."""
    return _digest(key, TASK_LABEL, task_id)


def show(digest: bytes, *, prefix: str = "op") -> str:
    """A digest for people: `op_` and 16 base32 characters (80 bits) in groups of four.

    No verb acts on this short form.
    """
    short = base64.b32encode(digest[:10]).decode()
    return f"{prefix}_" + "-".join(short[i : i + 4] for i in range(0, 16, 4))


def full(digest: bytes) -> str:
    """A digest for links: all 64 hexadecimal digits."""
    return bytes(digest).hex()


def parse_full(text: str) -> bytes:
    """Read a digest from a link.

    Raises: BadIdentifier unless it is exactly 64 lower-case hexadecimal digits.
    """
    if len(text) != 64 or set(text) - set("0123456789abcdef"):
        raise BadIdentifier("a digest is 64 hexadecimal digits; copy it from an item's page.")
    return bytes.fromhex(text)
