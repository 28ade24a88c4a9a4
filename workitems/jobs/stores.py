"""Stores: where the bytes of payloads are. They are found by tenant and reference, never by a reference alone."""

from urllib.parse import urlsplit

from fencewatch.compat.names import restore
from fencewatch.workitems.conf import options
from fencewatch.workitems.jobs.payloads.storage import (
    PayloadStore,
    PostgresPayloads,
    StoreUnreachable,
    checked,
    digest_of,
)

__all__ = ["PayloadStore", "PostgresPayloads", "StoreUnreachable", "checked", "digest_of", "payload_store", "store"]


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


restore(__name__)  # the names of format 1
