"""The pauses of job types for single tenants, and the tenants for which a user may pause or resume."""

import datetime
from collections.abc import Mapping
from dataclasses import dataclass

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.identifiers import show

_HOLDS = """
SELECT h.job_type, h.tenant_digest, t.label, h.held_until, h.held_reason, h.held_by
  FROM fencewatch.tenant_holds() h
  JOIN fencewatch.tenant t ON t.tenant_digest = h.tenant_digest
 ORDER BY h.job_type, lower(t.label), h.tenant_digest
"""
_OPEN_TO = """
SELECT t.tenant_digest, t.label FROM fencewatch.tenant t
 WHERE t.tenant_digest IN (SELECT unnest(fencewatch.tenants_open_to(%s))) AND t.lives_in IS NULL
 ORDER BY lower(t.label), t.tenant_digest
"""


@dataclass(frozen=True)
class TenantHold:
    """The pause of a job type for one tenant. `by` is the id of the user who set it."""

    job_type: str
    tenant: bytes
    label: str
    until: datetime.datetime
    reason: str
    by: int


def tenant_holds() -> tuple[TenantHold, ...]:
    """Return the pauses in force for the tenants that the user sees on this shard, by job type and tenant."""
    rows = fetch_all(_HOLDS, using=DASHBOARD)
    return tuple(TenantHold(name, tenant, _label(tenant, label), *rest) for name, tenant, label, *rest in rows)


def tenants_open_to(verb: str) -> Mapping[bytes, str]:
    """Return the labels, in their order, of this shard's tenants in which the user may perform an action."""
    return {tenant: _label(tenant, label) for tenant, label in fetch_all(_OPEN_TO, [verb], using=DASHBOARD)}


def _label(tenant: bytes, label: str) -> str:
    return label or show(tenant, prefix="tn")
