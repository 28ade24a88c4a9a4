"""The expiry of a shard's copy of user permissions while it cannot reach the shard `main`, which holds the original.

Each copy has a lease, so a revoked permission cannot last for ever (permission_expiry.sql). Runs as the owner role.
"""

import datetime
from dataclasses import dataclass

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import execute, fetch_row
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.features.cluster.shards import MAIN

LEAST_MINUTES, MAX_MINUTES = 5, 30 * 24 * 60
LATE = datetime.timedelta(minutes=3)  # a running keeper renews the lease once a minute


@dataclass(frozen=True)
class Lease:
    """The lease that limits how long a shard trusts its copy of the user permissions of the shard `main`."""

    limit: datetime.timedelta
    age: datetime.timedelta | None  # the time since the lease was renewed; None on `main` itself

    @property
    def is_expired(self) -> bool:
        """True if the shard's copy of user permissions has expired, so that the shard refuses all users."""
        return self.age is not None and self.age > self.limit

    @property
    def is_late(self) -> bool:
        """True if the shard `main` has not confirmed this shard's copy of user permissions for longer than LATE."""
        return self.age is not None and self.age > LATE

    def __str__(self) -> str:
        limit = f"the limit is {self.limit.total_seconds() // 60:,.0f} min"
        if self.age is None:
            return limit
        return f"main confirmed its permissions {self.age.total_seconds() // 60:,.0f} min ago, and {limit}"


def leases(among: list[str]) -> dict[str, Lease]:
    """Return the lease on each shard's copy of user permissions. Omit shards that are unreachable or have none."""
    found = shards.query_each(_lease, seconds=metadata_sync.SECONDS, among=among).found
    return {name: lease for name, lease in found.items() if lease}


def _lease() -> Lease | None:
    # Read the columns through JSON, because the doctor also queries shards that are not migrated yet.
    found = fetch_row(
        "SELECT (r ->> 'rights_limit')::interval, clock_timestamp() - (r ->> 'confirmed_at')::timestamptz"
        " FROM fencewatch.decided d, to_jsonb(d) r WHERE r ? 'rights_limit'",
        using="owner",
    )
    return found and Lease(*found)


def set_limit(minutes: int, *, reason: str, among: list[str]) -> None:
    """Set how many minutes a shard trusts its copy of user permissions without `main`. Raises FencewatchError."""
    if not LEAST_MINUTES <= minutes <= MAX_MINUTES:
        raise FencewatchError(f"--minutes must be from {LEAST_MINUTES} to {MAX_MINUTES:,}, which is 30 days.")
    if not reason.strip():
        raise FencewatchError("--reason must say why, for the audit log.")
    for name in [MAIN] if MAIN in among else among:  # the metadata sync copies a limit on `main` to the others
        with shards.on_shard(name), audit_context(reason=reason):
            execute("SELECT fencewatch.limit_rights(%s)", [minutes], using="owner")
