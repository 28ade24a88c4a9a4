"""Online rotation of a tenant's digest key: create a new key, then recompute the digests.

An old key can be retired only if no item was deleted under it. A tombstone has no id from which to compute a new digest.
"""

import secrets
from collections.abc import Iterator
from dataclasses import dataclass

from fencewatch.workitems.db import open_transactions
from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_row, fetch_value
from fencewatch.workitems.errors import FencewatchError, UnknownTenant
from fencewatch.workitems.identifiers import pads

RESOLVE_DAYS = 90
PATIENCE_SECONDS = 10  # for open transactions, before a key is retired
_KEY_BYTES = 32
_ROUNDS = 3  # a round skips locked rows, and the next round finds them
_OLD_KEYS = """
SELECT k.version, count(b.op_digest)
  FROM fencewatch.tenant t
  JOIN fencewatch.tenant_key k USING (tenant_id)
  LEFT JOIN fencewatch.tombstone b ON b.tenant_digest = t.tenant_digest AND b.digest_key_version = k.version
 WHERE t.tenant_id = %s
   AND k.version < (SELECT max(n.version) FROM fencewatch.tenant_key n WHERE n.tenant_id = t.tenant_id)
 GROUP BY k.version
 ORDER BY k.version
"""


@dataclass(frozen=True, kw_only=True)
class RedigestProgress:
    """The progress of recomputing digests after a key rotation: rows changed in the last batch, and in total."""

    changed: int
    total: int


@dataclass(frozen=True, kw_only=True)
class Retired:
    """The result of retiring a digest key. If `retired` is false, the other fields say why the key is still needed."""

    retired: bool
    is_newest: bool
    rows_left: bool
    tombstones_left: int


def rotate_tenant_key(*, tenant_id: str, reason: str = "", using: str = "owner") -> int:
    """Create a new digest key for a tenant and return its version. Raise UnknownTenant if there is no such tenant.

    New items use the new key; existing items keep the old one until `redigest` runs.
    """
    inner, outer = pads(secrets.token_bytes(_KEY_BYTES))
    with audit_context(reason=reason, using=using):
        _require(tenant_id, using)
        sql = "SELECT fencewatch.rotate_tenant_key(%s, %s, %s)"
        return int(fetch_value(sql, [tenant_id, inner, outer], using=using))


def redigest(
    *, tenant_id: str, resolve_days: int = RESOLVE_DAYS, batch: int = 1_000, reason: str = "", using: str = "owner"
) -> Iterator[RedigestProgress]:
    """Recompute a tenant's item digests under its newest key, yielding progress after each committed batch.

    Dashboard links with an old digest keep working for `resolve_days` (0 to 3,650). It is safe to interrupt and restart
    at any point. Workers and producers wait only for one batch's row locks. Raises UnknownTenant.
    """
    _require(tenant_id, using)
    total = 0
    for at_round in range(_ROUNDS):
        since = None if at_round == 0 else ""  # None starts a run, which writes one audit entry
        in_round, more = 0, True
        while more:
            with audit_context(reason=reason, using=using):
                sql = "SELECT changed, last FROM fencewatch.redigest(%s, %s, %s, %s)"
                changed, since = fetch_row(sql, [tenant_id, since, batch, resolve_days], using=using)
            more = since is not None
            in_round += changed
            total += changed
            if changed:
                yield RedigestProgress(changed=changed, total=total)
        if not in_round or not rows_left(tenant_id=tenant_id, using=using):
            break
    # Retention scans the table in physical order and may have missed rows that these updates moved. Restart its scan.
    execute("SELECT fencewatch.begin_round(true)", using=using)


def rows_left(*, tenant_id: str, using: str = "owner") -> bool:
    """Return whether any of a tenant's items still has a digest computed with an older key than the newest."""
    sql = (
        "SELECT EXISTS (SELECT FROM fencewatch.items() w WHERE w.tenant_id = %s AND w.digest_key_version <>"
        " (SELECT max(k.version) FROM fencewatch.tenant_key k WHERE k.tenant_id = w.tenant_id))"
    )
    return bool(fetch_value(sql, [tenant_id], using=using))


def old_keys(*, tenant_id: str, using: str = "owner") -> dict[int, int]:
    """Return the number of tombstones under each version of a tenant's key, except the newest."""
    return dict(fetch_all(_OLD_KEYS, [tenant_id], using=using))


def retire_tenant_key(*, tenant_id: str, version: int, reason: str = "", using: str = "owner") -> Retired | None:
    """Destroy a version of a tenant's digest key unless an item or tombstone needs it. None for an unknown version.

    Raises FencewatchError if a transaction that is open now does not end within PATIENCE_SECONDS.
    """
    if older := open_transactions.await_end(lambda sql: fetch_all(sql, using=using), seconds=PATIENCE_SECONDS):
        raise FencewatchError(
            f"an open transaction ({older}) may still enqueue with this key. Try again when it has ended."
        )
    # The database audits refusals too.
    sql = "SELECT retired, is_newest, rows_left, tombstones_left FROM fencewatch.retire_tenant_key(%s, %s)"
    with audit_context(reason=reason, using=using):
        retired, is_newest, left, tombstones = fetch_row(sql, [tenant_id, version], using=using)
    if retired is None:
        return None
    return Retired(retired=retired, is_newest=is_newest, rows_left=left, tombstones_left=tombstones)


def _require(tenant_id: str, using: str) -> None:
    if fetch_row("SELECT FROM fencewatch.tenant WHERE tenant_id = %s", [tenant_id], using=using) is None:
        raise UnknownTenant
