"""Counts the jobs of the team's table that have succeeded or failed in the last day, by the table's own times.

A count reads the whole table, one short step at a time. It may miss a row that changes meanwhile, but never counts one
twice. So the mirror keeps the highest number that any count has found for a step of time (store/flow.sql).
"""

import hashlib
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from fencewatch.workitems.mirror.scanning.limits import Groups, Listing
from fencewatch.workitems.mirror.scanning.scan import job_type_of
from fencewatch.workitems.mirror.table.connection import Source
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.mirror.table.walk import Extent, Place, Walk, at_places, time_limits, written_since

MINUTE, HOUR, DAY = 60, 3600, 86400
STATEMENT_SECONDS, LONGEST_SECONDS = 0.08, 0.25  # what a statement should take, and when it is cancelled
VIEW_SECONDS = 0.5  # a view cannot be read in parts
CANCELLED = ("job_cancelled", "job_aborted", "abandoned", "rejected")  # the codes of rows that somebody has ended
ALL_TENANTS = None

type Series = tuple[str | None, str]  # a tenant or ALL_TENANTS, and a job type


class Step(NamedTuple):
    """A length of buckets. Those from `counted_from` on are counted, and those before `kept_from` are deleted."""

    seconds: int
    counted_from: int  # in Unix seconds
    kept_from: int


def steps_until(until: float) -> list[Step]:
    """Return the lengths of buckets, shortest first. Each is counted from the start of a bucket of the next one.

    No chart shows the shortest. It lets a minute be counted whole although its queue prunes jobs after a minute.
    """

    def start(ago: int, *, of: int) -> int:
        return int(until - ago) // of * of

    day = start(DAY, of=6 * HOUR)
    return [
        Step(10, start(5 * MINUTE, of=MINUTE), start(HOUR, of=MINUTE)),
        Step(MINUTE, start(3 * HOUR + MINUTE, of=15 * MINUTE), start(4 * HOUR, of=MINUTE)),
        Step(15 * MINUTE, day, start(2 * DAY, of=HOUR)),
        Step(2 * HOUR, day, start(8 * DAY, of=HOUR)),
        Step(6 * HOUR, day, start(31 * DAY, of=HOUR)),
    ]


@dataclass
class Seen:
    """The times of the first and last jobs that a count has seen of one series, in Unix seconds."""

    first: float = float("inf")
    first_done: float | None = None
    last_done: float | None = None


@dataclass(kw_only=True)
class Count:
    """One count of the table's finished jobs, up to the time `until` on its server's clock."""

    table: Table
    listing: Listing
    until: float
    tenants: Sequence[str]  # those that get numbers of their own
    extent: Extent
    oldest_xid: int | None = None  # an earlier count has found that no row from before this transaction is in time
    skipped: Collection[Place] = ()  # the rows that an earlier count could not read
    buckets: dict[tuple[Series, int], list[int]] = field(default_factory=dict)  # the numbers of done and failed jobs
    seen: defaultdict[Series, Seen] = field(default_factory=lambda: defaultdict(Seen))

    def __post_init__(self) -> None:
        self.walk = Walk.over(self.extent)
        self.steps = steps_until(self.until)
        self.is_over = False
        self._job_types = Groups(self.listing.job_types)
        self._oldest_in_time = self.extent.oldest_xid

    @property
    def basis(self) -> str:
        """A hash of the SQL that decides where a row is counted. Counts with another basis must not be mixed."""
        value = self.table.values
        sql = (value["tenant_id"], value["updated_at"], self._outcome, job_type_of(self.table, self.listing.prefixes))
        return hashlib.sha256(repr((sql, self.table.profile.time_zone)).encode()).hexdigest()[:16]

    @property
    def next_oldest_xid(self) -> int:
        """The `oldest_xid` for the next count, once this one is over."""
        return self._oldest_in_time

    def read_part(self, source: Source) -> None:
        """Count the next part of the table. Raises what `Source.read` raises."""
        table, values = self.table, [list(self.tenants)]
        source.rest()  # so that the walk does not measure the pause
        if table.is_view:
            self._add(source.read(self._statement("true"), values, time_limits(VIEW_SECONDS) | table.settings))
            self.is_over = True
            return
        groups = self.walk.read(source, table, self._statement, values, time_limits(LONGEST_SECONDS) | table.settings)
        if groups is not None:
            self._add(groups)
            self.walk.advance(seconds=STATEMENT_SECONDS, round_trip=self.extent.round_trip)
        self.is_over = self.walk.is_over

    @property
    def _outcome(self) -> str:
        """The SQL that is true for a job that has succeeded, false for one that has failed, and else null."""
        code = f"({self.table.profile.read.get('outcome_code', 'NULL')})::text"
        return f"""
CASE ({self.table.profile.read["state"]})::text
     WHEN 'succeeded' THEN true
     WHEN 'dead' THEN false
     WHEN 'quarantined' THEN false
     WHEN 'failed_terminal' THEN CASE WHEN ({code} = ANY ('{{{",".join(CANCELLED)}}}')) IS NOT TRUE THEN false END
END"""

    def _conditions(self) -> Iterator[str]:
        """Yield the conditions that spare a row the profile's expressions."""
        if self.table.is_view:
            return
        # A row that was written since the count began may have moved, from a page that was counted already.
        yield f"NOT {written_since(self.extent.next_xid)}"
        if self.oldest_xid is not None:
            yield written_since(self.oldest_xid)
        if self.skipped:
            yield f"NOT {at_places(self.skipped)}"

    def _statement(self, part: str) -> str:
        table, value = self.table, self.table.values
        shortest, short, longer, *_ = self.steps
        seconds = (
            f"CASE WHEN at >= {shortest.counted_from} THEN {shortest.seconds}"
            f" WHEN at >= {short.counted_from} THEN {short.seconds} ELSE {longer.seconds} END"
        )
        age = "0" if table.is_view else f"age(t.xmin) - (SELECT age('{self.extent.next_xid % 2**32}'::xid))"
        return f"""
SELECT CASE WHEN tenant_id = ANY ($1::text[]) THEN tenant_id END, job_type, is_done,
       CASE WHEN at < {self.until} THEN (floor(at / {seconds}) * {seconds})::bigint END,
       count(*), min(at), max(at), max(age)
  FROM (SELECT {value["tenant_id"]} COLLATE "C" AS tenant_id,
               {job_type_of(table, self.listing.prefixes)} COLLATE "C" AS job_type, {self._outcome} AS is_done,
               {value["updated_at"]} AS at, {age} AS age
          FROM {table.name} t
         WHERE {part}
           AND CASE WHEN {" AND ".join(self._conditions()) or "true"}
                    THEN {value["updated_at"]} >= {longer.counted_from} END
        OFFSET 0) r
 GROUP BY 1, 2, 3, 4
"""

    def _add(self, groups: Sequence[Any]) -> None:
        for tenant_id, name, is_done, bucket, jobs, first, last, age in groups:
            self._oldest_in_time = min(self._oldest_in_time, self.extent.next_xid - age)
            if is_done is None or bucket is None:
                continue
            job_type = self._job_types.job_type(name)
            for series in {(ALL_TENANTS, job_type), (tenant_id, job_type)}:
                self.buckets.setdefault((series, bucket), [0, 0])[0 if is_done else 1] += jobs
                seen = self.seen[series]
                seen.first = min(seen.first, first)
                if is_done:
                    seen.first_done = min(seen.first_done or first, first)
                    seen.last_done = max(seen.last_done or last, last)
