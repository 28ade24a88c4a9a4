"""The rotation of a tenant's digest key while everything runs: a new key, new digests, and the end of the old key."""

import secrets
from collections.abc import Iterator
from dataclasses import dataclass

from django.db import connections, transaction

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.errors import UnknownTenant
from fencewatch.workitems.identifiers import pads

RESOLVE_DAYS = 90
_KEY_BYTES = 32
_ROUNDS = 3  # a round skips locked rows, and the next round finds them


@dataclass(frozen=True, kw_only=True)
class Redigested:
    """How many rows one batch changed, and how many the whole run so far."""

    changed: int
    total: int


@dataclass(frozen=True, kw_only=True)
class Retired:
    """Whether a key was destroyed, and what still needs it."""

    retired: bool
    is_newest: bool
    rows_left: bool
    tombstones_left: int


def rotate_tenant_key(*, tenant_id: str, reason: str = "", using: str = "owner") -> int:
    """Give a tenant a new key for new items, and return its version. Earlier items keep their key until `redigest`.

    Raises: UnknownTenant.
    """
    inner, outer = pads(secrets.token_bytes(_KEY_BYTES))
    with audit_context(reason=reason, using=using), connections[using].cursor() as cursor:
        _require(tenant_id, using)
        cursor.execute("SELECT fencewatch.rotate_tenant_key(%s, %s, %s)", [tenant_id, inner, outer])
        (version,) = cursor.fetchone()
    return int(version)


def redigest(
    *, tenant_id: str, resolve_days: int = RESOLVE_DAYS, batch: int = 1_000, reason: str = "", using: str = "owner"
) -> Iterator[Redigested]:
    """Write new digests for a tenant's items, under its newest key.

    Each batch is a transaction, after which this yields. Old links lead to their items for `resolve_days` (0 to 3,650).
    You can stop this at any point and run it again. Workers and producers notice only the row locks of a batch.

    Raises: UnknownTenant.
    """
    _require(tenant_id, using)
    total = 0
    for at_round in range(_ROUNDS):
        since = None if at_round == 0 else ""  # None begins a run, which leaves one entry
        in_round, more = 0, True
        while more:
            with audit_context(reason=reason, using=using), connections[using].cursor() as cursor:
                cursor.execute(
                    "SELECT changed, last FROM fencewatch.redigest(%s, %s, %s, %s)",
                    [tenant_id, since, batch, resolve_days],
                )
                changed, since = cursor.fetchone()
            more = since is not None
            in_round += changed
            total += changed
            if changed:
                yield Redigested(changed=changed, total=total)
        if not in_round or not rows_left(tenant_id=tenant_id, using=using):
            break
    with connections[using].cursor() as cursor:
        # Retention reads the table page by page, and may have missed rows that got new places.
        cursor.execute("SELECT fencewatch.begin_round(true)")


def rows_left(*, tenant_id: str, using: str = "owner") -> bool:
    """Whether items of a tenant still use an older key."""
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT EXISTS (SELECT FROM fencewatch.items() w WHERE w.tenant_id = %s AND w.digest_key_version <>"
            " (SELECT max(k.version) FROM fencewatch.tenant_key k WHERE k.tenant_id = w.tenant_id))",
            [tenant_id],
        )
        return bool(cursor.fetchone()[0])


def retire_tenant_key(*, tenant_id: str, version: int, reason: str = "", using: str = "owner") -> Retired | None:
    """Destroy a key that no item and no tombstone needs. None: there is no such key.

    A refusal gets an audit entry too.
    """
    with audit_context(reason=reason, using=using), connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT retired, is_newest, rows_left, tombstones_left FROM fencewatch.retire_tenant_key(%s, %s)",
            [tenant_id, version],
        )
        retired, is_newest, left, tombstones = cursor.fetchone()
    if retired is None:
        return None
    return Retired(retired=retired, is_newest=is_newest, rows_left=left, tombstones_left=tombstones)


def _require(tenant_id: str, using: str) -> None:
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        cursor.execute("SELECT FROM fencewatch.tenant WHERE tenant_id = %s", [tenant_id])
        if cursor.fetchone() is None:
            raise UnknownTenant
