"""Deletion of the payloads that no item needs any more, from the database or the S3 bucket."""

from typing import TYPE_CHECKING

from django.db import transaction

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import execute, fetch_all
from fencewatch.workitems.jobs.stores import payload_store

if TYPE_CHECKING:
    from fencewatch.workitems.jobs.s3_payloads import S3Payloads

ROWS = 1_000


def are_in_bucket() -> bool:
    """Return True if FENCEWATCH_PAYLOADS names an S3 bucket. An attached table's payloads are never ours to delete."""
    return options.PAYLOADS != "postgresql" and not options.ATTACHED_URL


def _bucket() -> S3Payloads:
    store = payload_store("keeper")
    from fencewatch.workitems.jobs.s3_payloads import S3Payloads

    assert isinstance(store, S3Payloads)
    return store


def delete_tenant(tenant_id: str) -> int:
    """Delete all of a tenant's payloads from the S3 payload bucket. Return their number. Raises StoreUnreachable."""
    return _bucket().delete_tenant(tenant_id)


def delete_leftovers() -> int:
    """Delete up to ROWS payloads whose items are gone, and return their number. Raises StoreUnreachable."""
    with transaction.atomic(using="keeper"):
        found = fetch_all("SELECT tenant_id, payload_ref FROM fencewatch.payload_leftovers(%s)", [ROWS], using="keeper")
        if found:
            if are_in_bucket():
                found = _bucket().delete(found)
            columns = [[row[0] for row in found], [row[1] for row in found]]
            execute("SELECT fencewatch.leftovers_deleted(%s, %s)", columns, using="keeper")
    return len(found)
