"""Queries for suspected duplicates: items that share a payload but have different operation ids."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.current_database import shown_name
from fencewatch.workitems.db.statements import fetch_all, statements
from fencewatch.workitems.models import JobType
from fencewatch.workitems.queries.common.job_facts import JobFacts, facts_of
from fencewatch.workitems.queries.common.reading import items_clock
from fencewatch.workitems.queries.common.rows import Row, rows_of
from fencewatch.workitems.queries.common.scope import CAP

SHOWN = 30  # groups on one page
NAMED = 5  # duplicates shown per group, besides the original

_SQL = Path(__file__).with_name("duplicates.sql")


@dataclass(frozen=True, kw_only=True)
class Producer:
    """A job type and the number of its suspected duplicates (same payload, different operation id) in the last week."""

    facts: JobFacts
    count: int
    newest_at: datetime.datetime
    database: str = field(default_factory=shown_name)

    @property
    def count_text(self) -> str:
        """The count for display: `1,234` or `10,000+`."""
        return f"{CAP:,}+" if self.count >= CAP else f"{self.count:,}"


@dataclass(frozen=True, kw_only=True)
class Group:
    """An item and the newest of its suspected duplicates. `count` includes the duplicates that are not in `rows`."""

    rows: tuple[Row, ...]
    count: int

    @property
    def unnamed(self) -> int:
        """The number of this group's suspected duplicates that are counted but not listed."""
        return self.count - len(self.rows)

    @property
    def seconds(self) -> float:
        """The seconds between the group's first and last enqueue."""
        return max(0.0, (self.rows[-1].enqueued_at - self.rows[0].enqueued_at).total_seconds())


def producers(tenants: Sequence[bytes]) -> tuple[Producer, ...]:
    """Return the job types with suspected duplicates in the last week, most recent first."""
    found = fetch_all(statements(_SQL)["producers"], {"tenants": list(tenants), "read": CAP}, using=DASHBOARD)
    known = {row.name: row for row in JobType.objects.filter(name__in=[name for name, *_ in found])} if found else {}
    return tuple(
        Producer(facts=facts_of(name, known.get(name)), count=count, newest_at=newest) for name, count, newest in found
    )


def groups(tenants: Sequence[bytes], *, job_type: str = "") -> tuple[Group, ...]:
    """Return the newest suspected duplicates, grouped with their originals. An empty `job_type` means all types."""
    params = {"tenants": list(tenants), "job_type": job_type, "read": CAP, "shown": SHOWN, "named": NAMED}
    found = fetch_all(statements(_SQL)["groups"], params, using=DASHBOARD)
    digests = [bytes(digest) for *_, members in found for digest in members]
    by_digest = {row.digest: row for row in rows_of(digests, at=items_clock())}
    made = []
    for _, count, members in found:
        rows = [by_digest[bytes(digest)] for digest in members if bytes(digest) in by_digest]
        if rows:
            made.append(Group(rows=tuple(sorted(rows, key=lambda row: row.enqueued_at)), count=count))
    return tuple(made)


def row_of(digest: bytes) -> Row | None:
    """Return the list row of the item with this digest, or None if the item no longer exists."""
    return next(iter(rows_of([digest], at=items_clock())), None)
