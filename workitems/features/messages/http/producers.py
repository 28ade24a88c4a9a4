"""Credentials for the HTTP intake. A producer has a token and a signing key, for one tenant and one job type.

The token identifies the producer, and only its SHA-256 is stored. The signing key authenticates each request, and is
stored in the clear because verifying an HMAC needs it.
"""

import base64
import datetime
import hashlib
import secrets
from dataclasses import dataclass, field

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import fetch_all, fetch_row, fetch_value
from fencewatch.workitems.errors import FencewatchError, UnknownTenant
from fencewatch.workitems.identifiers import check_tenant_id, is_storable

TOKEN_PREFIX, KEY_PREFIX = "fwp_", "whsec_"
LONGEST_DAYS = 366
LABEL_CHARS = 100

_SECRET_BYTES = 32
_LARGEST_NUMBER = 2**63 - 1


class UnknownJobType(FencewatchError):
    """No such job type; `fencewatch sync_job_types` writes those of the code before producers are added for them."""


@dataclass(frozen=True, kw_only=True, slots=True)
class NewProducer:
    """A new producer's id and credentials. The token and signing key cannot be shown again."""

    producer_id: int
    token: str = field(repr=False)
    signing_key: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class Listed:
    """A producer without its secrets. `status` is good, expired or revoked."""

    producer_id: int
    tenant_digest: bytes
    job_type: str
    label: str
    created_at: datetime.datetime
    expires_at: datetime.datetime
    status: str


@dataclass(frozen=True, kw_only=True, slots=True)
class Producer:
    """An authenticated producer: the tenant and job type that it may post for, and its signing key."""

    producer_id: int
    tenant_id: str = field(repr=False)
    job_type: str
    signing_key: bytes = field(repr=False)


def add_producer(
    *, tenant_id: str, job_type: str, label: str, days: int, reason: str = "", using: str = "owner"
) -> NewProducer:
    """Create a producer for one tenant and job type, write an audit entry, and return the producer's credentials.

    The token lasts `days` days, at most 366. `label` has at most 100 characters. Raises ValueError beyond these limits.
    Also raises BadIdentifier, UnknownTenant or UnknownJobType.
    """
    check_tenant_id(tenant_id)
    if not 1 <= days <= LONGEST_DAYS:
        raise ValueError(f"a producer's token lasts 1 to {LONGEST_DAYS} days.")
    if not 1 <= len(label) <= LABEL_CHARS or not is_storable(label):
        raise ValueError(f"a label is a text of 1 to {LABEL_CHARS} characters: a name for this producer.")
    if not is_storable(job_type):
        raise UnknownJobType
    token = TOKEN_PREFIX + secrets.token_urlsafe(_SECRET_BYTES)
    key = secrets.token_bytes(_SECRET_BYTES)
    with audit_context(reason=reason, using=using):
        number = fetch_value(
            "SELECT fencewatch.add_producer(%s, %s, %s, %s, %s, %s)",
            [tenant_id, job_type, label, token_hash(token), key, days],
            using=using,
        )
        if number is None:
            tenants = fetch_all("SELECT FROM fencewatch.tenant WHERE tenant_id = %s", [tenant_id], using=using)
            raise UnknownJobType if tenants else UnknownTenant
    return NewProducer(producer_id=number, token=token, signing_key=KEY_PREFIX + base64.b64encode(key).decode())


def revoke_producer(*, producer_id: int, reason: str = "", using: str = "owner") -> bool | None:
    """Revoke a producer's token, with an audit entry. Return False if already revoked, None if it does not exist."""
    if not 1 <= producer_id <= _LARGEST_NUMBER:
        return None
    with audit_context(reason=reason, using=using):
        ended = fetch_value("SELECT fencewatch.revoke_producer(%s::bigint)", [producer_id], using=using)
    return None if ended is None else bool(ended)


def producers(*, using: str = "owner") -> list[Listed]:
    """Return all producers, oldest first."""
    sql = "SELECT token_id, tenant_digest, job_type, label, created_at, expires_at, status FROM fencewatch.producers()"
    return [Listed(number, bytes(digest), *rest) for number, digest, *rest in fetch_all(sql, using=using)]


def producer_of(token: str, *, using: str = "intake") -> Producer | None:
    """Return the producer that owns this token, or None if it is not valid. Raises DatabaseError or InterfaceError."""
    found = fetch_row(
        "SELECT token_id, tenant_id, job_type, signing_key FROM fencewatch.producer_of(%s)",
        [token_hash(token)],
        using=using,
    )
    if found is None:
        return None
    number, tenant_id, job_type, key = found
    return Producer(producer_id=number, tenant_id=tenant_id, job_type=job_type, signing_key=bytes(key))


def token_hash(token: str) -> bytes:
    """Return the SHA-256 under which a token is stored."""
    return hashlib.sha256(token.encode(errors="replace")).digest()
