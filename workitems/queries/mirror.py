"""How current and complete the dashboard's copy of a watched table is: its age, and the rows that it omits."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass, replace

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row, fetch_value
from fencewatch.workitems.mirror.reader import NOT_LISTED
from fencewatch.workitems.queries.overview import Overview, Tile
from fencewatch.workitems.states import State

STALE_SECONDS = 120
SLOW_SECONDS = 15  # the threshold for suggesting the index after a slow scan, and for reporting replica lag
MAX_COUNTS = 20
UNLISTED = "unlisted"  # the `flaw` of rows that exceed the listing limit of their state
_STATUS = """
SELECT table_name, absent, hides_rows, has_index, index_statement, share, is_complete, fault, lag_seconds,
       took_seconds, scanned_at, coalesce(date_part('epoch', clock_timestamp() - scanned_at), 0), read_only
  FROM fencewatch.attachment
"""
# Row security hides other users' tenants. Unmapped states sort last, since there may be any number of them.
_COUNTS = f"""
SELECT state, flaw, sum(items)::bigint, min(oldest_at) FROM fencewatch.mirror_count
 GROUP BY state, flaw ORDER BY flaw = 'unmapped', flaw, 3 DESC, state LIMIT {MAX_COUNTS}
"""  # noqa: S608
_NEED_NO_OPERATOR = (State.QUEUED, State.FAILED_TERMINAL)


@dataclass(frozen=True)
class Count:
    """A number of rows of a watched table that have the same state and the same `flaw`."""

    state: str
    flaw: str  # how the rows are malformed, or UNLISTED if they exceed the number that the dashboard lists
    items: int
    oldest_at: datetime.datetime | None

    @property
    def may_hide_problems(self) -> bool:
        """True if rows in this count may need an operator, although the dashboard's overview does not flag them."""
        return self.flaw in (*NOT_LISTED, "no_attempts") or (
            self.flaw == UNLISTED and self.state not in _NEED_NO_OPERATOR
        )


@dataclass(frozen=True)
class Status:
    """The status of the latest scan of the watched table, for the current user. `at` is None before the first scan."""

    table: str
    absent: Sequence[str]
    hides_rows: bool
    has_index: bool
    index: str
    share: float | None
    is_complete: bool
    fault: str
    lag_seconds: float
    took_seconds: float
    at: datetime.datetime | None
    age_seconds: float
    read_only: str  # why no action can be sent to the table; empty if it can
    counts: Sequence[Count]

    @property
    def is_stale(self) -> bool:
        """True if the last scan failed or is older than STALE_SECONDS."""
        return bool(self.fault) or self.age_seconds > STALE_SECONDS

    @property
    def lags(self) -> bool:
        """True if the watched replica lags by more than SLOW_SECONDS."""
        return self.lag_seconds > SLOW_SECONDS

    @property
    def is_slow(self) -> bool:
        """True if scans are slow because the watched table has no index on its unfinished rows."""
        return not self.has_index and self.took_seconds > SLOW_SECONDS

    @property
    def is_uncertain(self) -> bool:
        """True if the copy of the watched table is too stale or incomplete for the dashboard to say all is well."""
        is_partial = self.hides_rows or any(count.may_hide_problems for count in self.counts)
        return self.is_stale or self.lags or not self.is_complete or is_partial

    @property
    def stamp(self) -> str:
        """A string that changes whenever the scan status that the dashboard shows for the watched table changes."""
        return repr((replace(self, age_seconds=0), self.is_stale))

    def corrected(self, overview: Overview) -> Overview:
        """Return `overview` with the watched table's unlisted rows added to its counts, and without rates."""
        unlisted = {count.state: count for count in self.counts if count.flaw == UNLISTED}
        cut = {*unlisted, *(("stalled", "without_progress") if State.CLAIMED in unlisted else ())}

        def tile(of: Tile) -> Tile:
            of = replace(of, capped=not self.is_complete or (of.key in cut and of.key not in unlisted))
            more = unlisted.get(of.key)
            if more is None:
                return of
            oldest = min(filter(None, (of.oldest_at, more.oldest_at)), default=None)
            seconds = None if oldest is None else max(0.0, (overview.at - oldest).total_seconds())
            return replace(of, count=of.count + more.items, oldest_at=oldest, oldest_seconds=seconds, begun=None)

        causes = tuple(replace(one, is_cut=one.state in cut or not self.is_complete) for one in overview.causes)
        return replace(overview, tiles=tuple(map(tile, overview.tiles)), causes=causes, rates=None)  # no history


def status() -> Status:
    """Return the status of the watched table's latest scan. The dashboard user's signed context must already be set."""
    counts = [Count(*count) for count in fetch_all(_COUNTS, using=DASHBOARD)]
    return Status(*fetch_row(_STATUS, using=DASHBOARD), counts)  # type: ignore[call-arg]


def revision(op_digest: bytes) -> int | None:
    """Return the number that a form sends back, to show that a mirrored row has not moved since. None if not mirrored."""
    found: int | None = fetch_value("SELECT fencewatch.revision_of(%s)", [op_digest], using=DASHBOARD)
    return found
