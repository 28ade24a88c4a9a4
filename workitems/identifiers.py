"""Validation of identifiers, and the keyed digests that replace them outside the database.

Each digest is HMAC-SHA256 over a label and length-prefixed parts. The prefixes keep a separator inside an id from
causing a collision, and the label keeps digests for different purposes apart. The database computes the same digests on
insert (`db/guards/identity.sql`, `protocol/keys.sql`), and tests compare the two.
"""

import base64
import hashlib
import hmac
from uuid import UUID

from fencewatch.workitems.errors import BadIdentifier

OPERATION_ID_CHARS = 1_000
OPERATION_ID_BYTES = 2_500  # the most that fits in an index entry together with the tenant id
TENANT_ID_CHARS = 100
TENANT_ID_BYTES = 128
REFERENCE_CHARS = 2_000
REFERENCE_BYTES = 2_550  # also an index limit; `own_reference` adds 26 characters to an operation id

ITEM_LABEL = b"fencewatch/item/1"
TENANT_LABEL = b"fencewatch/tenant/1"
REFERENCE_LABEL = b"fencewatch/reference/1"
KEY_LABEL = b"fencewatch/key/1"
UUID_KEY_LABEL = b"fencewatch/key/2"
TASK_LABEL = b"fencewatch/task/1"

_BLOCK = 64  # bytes in a SHA-256 block


def check_operation_id(operation_id: str) -> None:
    """Raise BadIdentifier if the database cannot store this operation id. The message never quotes the id.

    A valid id is a string of 1 to 1,000 characters and at most 2,500 bytes, without NUL or lone surrogates.
    """
    _check("operation_id", operation_id, chars=OPERATION_ID_CHARS, octets=OPERATION_ID_BYTES)


def check_tenant_id(tenant_id: str) -> None:
    """Raise BadIdentifier if the database cannot store this tenant id. The limits are 100 characters and 128 bytes."""
    _check("tenant_id", tenant_id, chars=TENANT_ID_CHARS, octets=TENANT_ID_BYTES)


def check_reference(payload_ref: str) -> None:
    """Raise BadIdentifier if a payload reference is not storable text of up to 2,000 characters and 2,550 bytes."""
    _check("payload_ref", payload_ref, chars=REFERENCE_CHARS, octets=REFERENCE_BYTES)


def _check(field: str, value: object, *, chars: int, octets: int) -> None:
    if not isinstance(value, str):
        raise BadIdentifier(f"{field} must be text, not {type(value).__name__}; give a string.")
    if not value:
        raise BadIdentifier(f"{field} is empty; pass an id for the business intent.")
    if "\x00" in value:
        raise BadIdentifier(f"{field} holds a NUL character, which no database text can; remove it at the producer.")
    if len(value) > chars:
        raise BadIdentifier(f"{field} has {len(value):,} characters; the limit is {chars:,}.")
    try:
        size = len(value.encode())
    except UnicodeEncodeError:
        raise BadIdentifier(
            f"{field} holds half of a surrogate pair, which is not text; fix it at the producer."
        ) from None
    if size > octets:
        raise BadIdentifier(f"{field} takes {size:,} bytes in UTF-8; the limit is {octets:,}.")


def is_storable(text: str) -> bool:
    """Return whether PostgreSQL can store this text, which excludes NUL characters and lone surrogates."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return "\x00" not in text


def content_reference(*, operation_id: str, payload_hash: bytes) -> str:
    """Return a payload reference (the name under which a payload is stored) from the operation id and payload hash."""
    return own_reference(f"intake/{payload_hash.hex()[:18]}", operation_id=operation_id)


def own_reference(prefix: str, *, operation_id: str) -> str:
    """Return the payload reference `<prefix>/<operation id>`, which no other operation's payload can have.

    `prefix` must have 25 characters, so that the SQL function `payload_is_shared` can recognise such a reference.
    """
    assert len(prefix) == 25, prefix
    return f"{prefix}/{operation_id}"


def pads(key: bytes) -> tuple[bytes, bytes]:
    """Return the inner and outer pad of an HMAC-SHA256 key (RFC 2104). The database stores them; keep them secret."""
    block = (hashlib.sha256(key).digest() if len(key) > _BLOCK else key).ljust(_BLOCK, b"\0")
    return bytes(b ^ 0x36 for b in block), bytes(b ^ 0x5C for b in block)


def _message(label: bytes, *parts: str) -> bytes:
    return label + b"".join(len(part).to_bytes(4, "big") + part for part in (p.encode() for p in parts))


def _digest(key: bytes, label: bytes, *parts: str) -> bytes:
    return hmac.digest(key, _message(label, *parts), "sha256")


def identity_key(*, tenant_id: str, operation_id: str) -> str:
    """Return an operation's idempotency key in the first release's form: 64 hex digits, the same in every installation.

    It is a plain hash of the two ids. A hash keyed with the tenant's secret would change when that secret is rotated,
    and the provider would then no longer recognise a retry.
    """
    return hashlib.sha256(_message(KEY_LABEL, tenant_id, operation_id)).hexdigest()


def uuid_key(namespace: UUID, *, tenant_id: str, operation_id: str) -> str:
    """Return an operation's idempotency key: a hash of its ids and of `namespace`, which identifies the installation.

    The hash is formatted as a version 4 UUID, because some providers accept nothing else.
    """
    digits = hashlib.sha256(_message(UUID_KEY_LABEL + namespace.bytes, tenant_id, operation_id)).hexdigest()
    return str(UUID(f"{digits[:12]}4{digits[13:16]}8{digits[17:32]}"))


def item_digest(key: bytes, *, tenant_id: str, operation_id: str) -> bytes:
    """Return the 32-byte digest that identifies an operation in the dashboard, URLs, logs and metrics."""
    return _digest(key, ITEM_LABEL, tenant_id, operation_id)


def tenant_digest(key: bytes, *, tenant_id: str) -> bytes:
    """Return the 32-byte digest that identifies a tenant. `key` is the HMAC key that the tenant was created with."""
    return _digest(key, TENANT_LABEL, tenant_id)


def reference_digest(key: bytes, *, tenant_id: str, payload_ref: str) -> bytes:
    """Return the 32-byte digest of a payload reference, whose plain text often contains an id or a name."""
    return _digest(key, REFERENCE_LABEL, tenant_id, payload_ref)


def task_digest(key: bytes, *, task_id: str) -> bytes:
    """Return the 32-byte digest of a Celery task id that an application chose itself."""
    return _digest(key, TASK_LABEL, task_id)


def show(digest: bytes, *, prefix: str = "op") -> str:
    """Shorten a digest for display, as `prefix`, `_` and 16 base32 characters. Operator actions need the full one."""
    short = base64.b32encode(digest[:10]).decode()
    return f"{prefix}_{short[:4]}-{short[4:8]}-{short[8:12]}-{short[12:]}"


def show_fence(fence: int) -> str:
    """Format a fencing token for display as `timeline:number`, such as `1:7` for 4294967303."""
    timeline, number = divmod(fence, 1 << 32)
    return f"{timeline}:{number}" if timeline else str(fence)


def fence_cell(fence: int | None) -> str:
    """Format a fencing token for an export, as `fence 1:7`. Without the word, a spreadsheet would read a time of day."""
    return "" if fence is None else f"fence {show_fence(fence)}"


def full(digest: bytes) -> str:
    """Format a digest for URLs, as 64 hexadecimal digits."""
    return bytes(digest).hex()


def parse_full(text: str) -> bytes:
    """Parse a digest from a URL. Raise BadIdentifier unless it is exactly 64 lower-case hexadecimal digits."""
    if len(text) != 64 or set(text) - set("0123456789abcdef"):
        raise BadIdentifier("a digest is 64 hexadecimal digits; copy it from an item's page.")
    return bytes.fromhex(text)
