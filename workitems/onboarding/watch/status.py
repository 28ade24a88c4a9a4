"""The state of the mirror, for the pages: how old it is, and which rows it lacks."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass, replace

from fencewatch.workitems.onboarding.watch.mirror import UNLISTED
from fencewatch.workitems.onboarding.watch.reader import NOT_LISTED
from fencewatch.workitems.queries.overview import Overview, Tile
from fencewatch.workitems.queries.reading import run
from fencewatch.workitems.states import State

STALE_SECONDS = 120
SLOW_SECONDS = 15  # the pages name the index if a reading takes longer, and a replica's lag if it is greater
MAX_COUNTS = 20
_STATUS = """
SELECT table_name, absent, hides_rows, has_index, index_statement, share, is_complete, fault, lag_seconds,
       took_seconds, source_clock, coalesce(date_part('epoch', clock_timestamp() - read_at), 0)
  FROM fencewatch.watch_status
"""
# Row security leaves out the tenants of other people. Unmapped states come last, since there may be any number of them.
_COUNTS = f"""
SELECT state, flaw, sum(items)::bigint, min(oldest_at) FROM fencewatch.watch_count
 GROUP BY state, flaw ORDER BY flaw = 'unmapped', flaw, 3 DESC, state LIMIT {MAX_COUNTS}
"""
_NEED_NOBODY = (State.QUEUED, State.FAILED_TERMINAL)


@dataclass(frozen=True)
class Count:
    """Rows of one state that are not listed, or that are listed although something is wrong with them."""

    state: str
    flaw: str
    items: int
    oldest_at: datetime.datetime | None

    @property
    def may_hide_trouble(self) -> bool:
        """True if some of these rows may need a person, and no tile says so."""
        return self.flaw in (*NOT_LISTED, "no_attempts") or (self.flaw == UNLISTED and self.state not in _NEED_NOBODY)


@dataclass(frozen=True)
class Status:
    """The last reading, as one person may see it. `at` is None before the first one."""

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
    counts: Sequence[Count]

    @property
    def is_stale(self) -> bool:
        """True if the table may look quite different by now."""
        return bool(self.fault) or self.age_seconds > STALE_SECONDS

    @property
    def lags(self) -> bool:
        """True if a replica is far behind."""
        return self.lag_seconds > SLOW_SECONDS

    @property
    def is_slow(self) -> bool:
        """True if reading takes long for want of the index."""
        return not self.has_index and self.took_seconds > SLOW_SECONDS

    @property
    def is_uncertain(self) -> bool:
        """True if no page may say that nothing needs a person."""
        is_partial = self.hides_rows or any(count.may_hide_trouble for count in self.counts)
        return self.is_stale or self.lags or not self.is_complete or is_partial

    @property
    def stamp(self) -> str:
        """A text that changes whenever something shown changes."""
        return repr((replace(self, age_seconds=0), self.is_stale))

    def corrected(self, overview: Overview) -> Overview:
        """The overview with the rows that are counted but not listed, and without rates, which need a history."""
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
        return replace(overview, tiles=tuple(map(tile, overview.tiles)), causes=causes, rates=None)


def status() -> Status:
    """Read the status. Call it inside the person's context."""
    (row,) = run(_STATUS, {})
    return Status(*row, [Count(*count) for count in run(_COUNTS, {})])  # type: ignore[call-arg]
