"""Queries for double effects: items known to have taken effect more than once (see protocol/late_outcomes.sql)."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.identifiers import full
from fencewatch.workitems.queries.common.scope import CAP

RUNBOOK = "happened-twice"


@dataclass(frozen=True, kw_only=True)
class DoubleEffect:
    """The record that an item took effect more than once. `at` is when this was detected."""

    effects: int
    at: datetime.datetime
    closed_at: datetime.datetime | None
    closed_by: int | None

    @property
    def is_open(self) -> bool:
        """True until a user records that the duplicate effect has been dealt with."""
        return self.closed_at is None

    @property
    def title(self) -> str:
        """The heading: `Happened twice`, `Happened 3 times` and so on."""
        return "Happened twice" if self.effects == 2 else f"Happened {self.effects} times"


@dataclass(frozen=True, kw_only=True)
class OpenDoubles:
    """A summary of a job type's items that took effect twice and are unresolved. `oldest` has up to five digests."""

    job_type: str
    count: int
    since: datetime.datetime
    newest: datetime.datetime
    oldest: tuple[str, ...]
    owner: str

    @classmethod
    def of(cls, row: Sequence[Any]) -> OpenDoubles:
        """Build the summary from a row of `fencewatch.open_doubles`."""
        job_type, count, since, newest, oldest, owner = row
        digests = tuple(full(bytes(digest)) for digest in oldest)
        return cls(job_type=job_type, count=count, since=since, newest=newest, oldest=digests, owner=owner)

    @property
    def title(self) -> str:
        """The heading, such as `3 items of payout happened twice`."""
        count = f"{CAP:,}+" if self.count > CAP else f"{self.count:,}"
        return f"{count} item{'s' * (self.count > 1)} of {self.job_type} happened twice"

    @property
    def next_step(self) -> str:
        """A sentence that says who must undo these duplicate effects, and how to mark them as resolved."""
        return f"{self.owner} must check the other system, undo the extra effect, and close it on the item's page."


def open_doubles(tenants: list[bytes] | None, *, using: str) -> tuple[OpenDoubles, ...]:
    """Return, per job type, the unresolved items that took effect twice, oldest first. `tenants=None` means all."""
    found = "fencewatch.doubles_to_tell" if using == "keeper" else "fencewatch.open_doubles"
    rows = fetch_all(f"SELECT * FROM {found}(%s::bytea[]) ORDER BY since", [tenants], using=using)  # noqa: S608
    return tuple(map(OpenDoubles.of, rows))


def may_close_double(tenant: bytes) -> bool:
    """Return whether the current user may mark this tenant's duplicate effects as resolved."""
    return bool(fetch_value("SELECT fencewatch.person_may('close_double', %s)", [tenant], using=DASHBOARD))
