"""The pauses of job types by providers and for single tenants, and where a user may pause or resume."""

import datetime
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, statements
from fencewatch.workitems.identifiers import show

_SQL = Path(__file__).with_name("holds.sql")


@dataclass(frozen=True)
class TenantHold:
    """The pause of a job type for one tenant. `by` is the id of the user who set it."""

    job_type: str
    tenant: bytes
    label: str
    until: datetime.datetime
    reason: str
    by: int


@dataclass(frozen=True, kw_only=True)
class InForce:
    """The pauses that a job type's own row does not tell. `by_providers` has each one's start and end by job type."""

    of_tenants: Sequence[TenantHold]
    by_providers: Mapping[str, tuple[datetime.datetime, datetime.datetime]]


@dataclass(frozen=True, kw_only=True)
class Standing:
    """A user's permissions to pause and resume a job type for one tenant (None: all), and that tenant's pause."""

    tenant: bytes | None
    label: str
    may_pause: bool
    may_resume: bool
    hold: TenantHold | None


def in_force() -> InForce:
    """Return this shard's pauses by providers, and those of the tenants that the user sees."""
    of_tenants, by_providers = [], {}
    for name, tenant, label, until, reason, by, since in fetch_all(statements(_SQL)["in_force"], using=DASHBOARD):
        if tenant is None:
            by_providers[name] = (since, until)
        else:
            of_tenants.append(TenantHold(name, tenant, _label(tenant, label), until, reason, by))
    return InForce(of_tenants=of_tenants, by_providers=by_providers)


def standings(job_type: str, among: Collection[bytes] | None = None) -> list[Standing]:
    """Return the user's standing for all tenants, then by label for each that is paused or that the user may pause.

    Tenants without a pause are limited to those `among`, if they are given, and to this shard's.
    """
    params = {"job_type": job_type, "among": None if among is None else list(among)}
    found = []
    for tenant, label, may_pause, may_resume, until, reason, by in fetch_all(
        statements(_SQL)["standings"], params, using=DASHBOARD
    ):
        name = "all tenants" if tenant is None else _label(tenant, label)
        hold = TenantHold(job_type, tenant, name, until, reason, by) if until else None
        found.append(Standing(tenant=tenant, label=name, may_pause=may_pause, may_resume=may_resume, hold=hold))
    return found


def merged(found: Sequence[Sequence[Standing]]) -> list[Standing]:
    """Join the shards' `standings`. Each has the same first one, and then its own tenants."""
    return [found[0][0], *sorted((one for of in found for one in of[1:]), key=lambda one: one.label.casefold())]


def _label(tenant: bytes, label: str) -> str:
    return label or show(tenant, prefix="tn")
