"""Twins: items with the same payload under several operation ids, and how many each producer made."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from fencewatch.workitems.db import shards
from fencewatch.workitems.db.statements import statements
from fencewatch.workitems.models import JobType
from fencewatch.workitems.queries.job_facts import JobFacts, facts_of
from fencewatch.workitems.queries.reading import database_clock, run
from fencewatch.workitems.queries.rows import Row, rows_of
from fencewatch.workitems.queries.scope import CAP

SHOWN = 30  # groups on one page
NAMED = 5  # items of a group that are shown beside the first one

_SQL = Path(__file__).with_name("duplicates.sql")


@dataclass(frozen=True, kw_only=True)
class Producer:
    """How many twins the producers of one job type made in the last week."""

    facts: JobFacts
    count: int
    newest_at: datetime.datetime
    database: str = field(default_factory=shards.shown_name)

    @property
    def count_text(self) -> str:
        """`1,234` or `10,000+`."""
        return f"{CAP:,}+" if self.count >= CAP else f"{self.count:,}"


@dataclass(frozen=True, kw_only=True)
class Group:
    """Items with the same payload, the first one and the newest of its twins. `count`: how many there are."""

    rows: tuple[Row, ...]
    count: int

    @property
    def unnamed(self) -> int:
        """How many of them are not shown."""
        return self.count - len(self.rows)

    @property
    def seconds(self) -> float:
        """How long after the first one the last of them came."""
        return max(0.0, (self.rows[-1].enqueued_at - self.rows[0].enqueued_at).total_seconds())


def producers(tenants: Sequence[bytes]) -> tuple[Producer, ...]:
    """The job types that had twins in the last week, the latest first."""
    found = run(statements(_SQL)["producers"], {"tenants": list(tenants), "read": CAP})
    known = {row.name: row for row in JobType.objects.filter(name__in=[name for name, *_ in found])} if found else {}
    return tuple(
        Producer(facts=facts_of(name, known.get(name)), count=count, newest_at=newest) for name, count, newest in found
    )


def groups(tenants: Sequence[bytes], *, job_type: str = "") -> tuple[Group, ...]:
    """The newest twins, each with the item that came first. An empty `job_type` means all of them."""
    params = {"tenants": list(tenants), "job_type": job_type, "read": CAP, "shown": SHOWN, "named": NAMED}
    found = run(statements(_SQL)["groups"], params)
    digests = [bytes(digest) for *_, members in found for digest in members]
    by_digest = {row.digest: row for row in rows_of(digests, at=database_clock())}
    made = []
    for _, count, members in found:
        rows = [by_digest[bytes(digest)] for digest in members if bytes(digest) in by_digest]
        if rows:
            made.append(Group(rows=tuple(sorted(rows, key=lambda row: row.enqueued_at)), count=count))
    return tuple(made)


def row_of(digest: bytes) -> Row | None:
    """The item with this digest, as a list shows it. None: it is gone."""
    return next(iter(rows_of([digest], at=database_clock())), None)
