"""Who may see a payload's hash. It has no key, and confirms a guess of the payload. Call inside `operator_context`."""

from collections.abc import Collection

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all


def with_visible_hashes(scopes: Collection[tuple[bytes, str]]) -> set[tuple[bytes, str]]:
    """Return those pairs of tenant and job type whose payloads the user may reveal, and so may see the hashes of."""
    sql = (
        "SELECT * FROM unnest(%s::bytea[], %s::text[]) s (tenant, job_type)"
        " WHERE fencewatch.may_reveal_payloads(s.tenant, s.job_type)"
    )
    columns = [[tenant for tenant, _ in scopes], [job_type for _, job_type in scopes]]
    return {(bytes(tenant), job_type) for tenant, job_type in fetch_all(sql, columns, using=DASHBOARD)}


def may_see_hash(tenant: bytes, job_type: str) -> bool:
    """Return whether the user may see the hashes of a job type's payloads in a tenant."""
    return bool(with_visible_hashes([(tenant, job_type)]))
