"""Stores: where the bytes of payloads are. They are found by tenant and reference, never by a reference alone."""

import hashlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import urlsplit

from django.db import connections
from django.db.backends.utils import CursorWrapper

from fencewatch.compat.names import restore
from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import statements
from fencewatch.workitems.errors import BadItem, FencewatchError, LivesElsewhere, UnknownTenant
from fencewatch.workitems.identifiers import check_reference, check_tenant_id
from fencewatch.workitems.jobs.payloads import LIMIT_BYTES

REPLACEMENT = "replacement/"
"""How references of operators' replacements begin: kept in PostgreSQL, in one commit with the new operation."""

_JOBS = Path(__file__).with_name("jobs.sql")
OTHER_BYTES = "payload_ref holds other bytes already, and a payload is never edited; use a new reference."


@contextmanager
def run(name: str, parameters: Mapping[str, Any], *, using: str) -> Iterator[CursorWrapper]:
    """Run a statement of jobs.sql. The cursor gives its rows."""
    with LivesElsewhere.if_told(), connections[using].cursor() as cursor:
        cursor.execute(statements(_JOBS)[name], parameters)
        yield cursor


class StoreUnreachable(FencewatchError):
    """The payload store gave no clear answer, so nothing is known of the payload. The item is released."""


class PayloadStore(Protocol):
    """Where the bytes of payloads are. Each call names the tenant."""

    def put(self, *, tenant_id: str, payload_ref: str, body: bytes) -> bytes:
        """Store a body and return its SHA-256, which `enqueue` takes. The same bytes again change nothing.

        Raises: BadIdentifier; BadItem if the body is too large, or if the tenant has other bytes under this reference,
        since a payload is never edited; StoreUnreachable.
        """

    def get(self, *, tenant_id: str, payload_ref: str) -> bytes | None:
        """The exact bytes, or None if there are none. A body over LIMIT_BYTES is cut one byte after the limit.

        Raises: StoreUnreachable.
        """

    def exists(self, *, tenant_id: str, payload_ref: str) -> bool:
        """Whether the tenant has a payload under this reference. Raises: StoreUnreachable."""


def payload_store(using: str = "worker") -> PayloadStore:
    """The store that FENCEWATCH_PAYLOADS names. `using` is the database alias of the caller."""
    if options.PAYLOADS == "postgresql":
        return PostgresPayloads(using)
    # Imported only here, because boto3 takes half a second, and not every project has it.
    from fencewatch.workitems.jobs.s3_payloads import S3Payloads

    place = urlsplit(options.PAYLOADS)
    return S3Payloads(
        bucket=place.netloc, prefix=place.path.strip("/"), using=using, endpoint=options.PAYLOADS_ENDPOINT or None
    )


def store(*, tenant_id: str, payload_ref: str, body: bytes, using: str = "worker") -> bytes:
    """Store a payload in the configured store and return its SHA-256, which `enqueue` takes.

    In PostgreSQL this belongs to the caller's transaction. A bucket has the payload before the commit: after a
    roll-back an object stays that nothing refers to, and the same bytes may be stored again.
    Raises: as `PayloadStore.put`.
    """
    return payload_store(using).put(tenant_id=tenant_id, payload_ref=payload_ref, body=body)


@dataclass(frozen=True, slots=True)
class PostgresPayloads:
    """Payloads in the table `payload`, in the database of the work table."""

    using: str = "worker"

    def put(self, *, tenant_id: str, payload_ref: str, body: bytes) -> bytes:
        """Insert inside the caller's transaction; see PayloadStore."""
        digest = checked(tenant_id, payload_ref, body)
        parameters = {"tenant_id": tenant_id, "payload_ref": payload_ref, "body": body}
        for _ in range(2):  # retention may remove it between these statements, and then the second time stores it
            with run("put_payload", parameters, using=self.using) as cursor:
                if cursor.fetchone() is not None:
                    return digest
            with run("payload_is", parameters, using=self.using) as cursor:
                found = cursor.fetchone()
            if found == (True,):
                return digest
            if found == (False,):
                raise BadItem(OTHER_BYTES)
        raise UnknownTenant

    def get(self, *, tenant_id: str, payload_ref: str) -> bytes | None:
        """Read from the table; see PayloadStore. Raises: django.db.Error if the database cannot be reached."""
        parameters = {"tenant_id": tenant_id, "payload_ref": payload_ref, "limit": LIMIT_BYTES + 1}
        with run("get_payload", parameters, using=self.using) as cursor:
            row = cursor.fetchone()
        return None if row is None else bytes(row[0])

    def exists(self, *, tenant_id: str, payload_ref: str) -> bool:
        """Ask the table; see PayloadStore."""
        with run("payload_exists", {"tenant_id": tenant_id, "payload_ref": payload_ref}, using=self.using) as cursor:
            return bool(cursor.fetchone()[0])


def checked(tenant_id: str, payload_ref: str, body: bytes) -> bytes:
    """The SHA-256 of a body that may be stored."""
    check_tenant_id(tenant_id)
    check_reference(payload_ref)
    return digest_of(body)


def digest_of(body: bytes) -> bytes:
    """The SHA-256 of a payload. Raises: BadItem if it is too large."""
    if len(body) > LIMIT_BYTES:
        raise BadItem(f"the payload has {len(body):,} bytes; the limit is {LIMIT_BYTES:,}.")
    return hashlib.sha256(body).digest()


restore(__name__)  # the names of format 1
