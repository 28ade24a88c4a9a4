"""The data of the dashboard's overview page, read from one snapshot so that its numbers agree."""

import datetime
import functools
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.begun import BEGUN
from fencewatch.workitems.db.statements import fetch_all, fetch_row, statements
from fencewatch.workitems.queries.common.cause_labels import is_given_up
from fencewatch.workitems.queries.common.reading import Parts, in_parts, items_clock, stamp_of
from fencewatch.workitems.queries.common.scope import (
    CAP,
    LAPSED,
    STALLED,
    STALLED_SINCE,
    WAITING,
    Scope,
    pending_range,
    range_of,
)
from fencewatch.workitems.queries.common.waiting import Tally, Total, dead_count, retrying_tallies, tallies
from fencewatch.workitems.queries.overview.causes import Cause, Waiting, causes
from fencewatch.workitems.queries.overview.rates import Rates, rates
from fencewatch.workitems.queries.work.lists import capped_count_sql, open_job_types
from fencewatch.workitems.states import RETRYING, State

LONG_WAIT_SECONDS = 15 * 60
OF_EACH_TYPE = 100  # stalled claims read per job type, even if other types have used up the cap

# The tiles in display order, with the age in seconds beyond which the oldest item is flagged (None: never).
THRESHOLDS: Mapping[str, float | None] = {
    "stalled": 60,
    "unknown": 15 * 60,
    "dead": None,
    "retrying": 15 * 60,
    "quarantined": 60 * 60,
    "without_progress": 60,
    "failed_terminal": 24 * 60 * 60,
    "unregistered": 0,
    "claimed": None,
    "queued": 5 * 60,
    "pending": None,
}

_SQL = Path(__file__).with_name("overview.sql")


@dataclass(frozen=True, kw_only=True)
class Tile:
    """An overview tile: an item count and the age of the oldest item. `begun` counts those that may have acted."""

    key: str
    count: int
    capped: bool
    oldest_at: datetime.datetime | None
    oldest_seconds: float | None
    begun: int | None
    threshold_seconds: float | None
    waits_for_limits: bool = False  # all its items that are older than the threshold have waited for a limit or a pause

    @property
    def over_threshold(self) -> bool:
        """True if the oldest item that this overview tile counts is older than the tile's `threshold_seconds`."""
        is_old = self.threshold_seconds is not None and (self.oldest_seconds or 0.0) > self.threshold_seconds
        return is_old and not self.waits_for_limits

    @property
    def count_text(self) -> str:
        """The count for display: `1,234` or `10,000+`."""
        return f"{self.count:,}{'+' if self.capped else ''}"


@dataclass(frozen=True, kw_only=True)
class Overview:
    """The overview page's data at database time `at`: item counts, groups of items that need attention, and rates."""

    at: datetime.datetime
    tiles: tuple[Tile, ...]
    causes: tuple[Waiting, ...]
    rates: Rates | None
    left_out: tuple[str, ...]  # sections that timed out; their tiles and causes are missing

    def tile(self, key: str) -> Tile:
        """Return the overview's counter tile with this key, such as `unknown` or `stalled`."""
        return next(tile for tile in self.tiles if tile.key == key)

    @property
    def pending(self) -> Tile | None:
        """The overview tile that counts items pending at their provider. None if it is zero or its query timed out."""
        return next((tile for tile in self.tiles if tile.key == "pending" and tile.count), None)

    @property
    def is_waiting(self) -> bool:
        """True if any item needs a user's attention."""
        return any(cause.needs_attention for cause in self.causes)

    @property
    def has_long_wait(self) -> bool:
        """True if due work has waited for a quarter of an hour, even if a limit or a pause holds it back."""
        return any(tile.key == "queued" and (tile.oldest_seconds or 0) > LONG_WAIT_SECONDS for tile in self.tiles)

    @property
    def has_only_failures(self) -> bool:
        """True if nothing is stalled, unknown or quarantined."""
        return all(cause.has_failed or cause.state == RETRYING for cause in self.causes)

    @property
    def has_unregistered(self) -> bool:
        """True if items are queued whose job type is not registered."""
        return any(tile.key == "unregistered" and tile.count for tile in self.tiles)

    @property
    def is_calm(self) -> bool:
        """True if every section loaded and nothing needs a user's attention."""
        return not self.left_out and not self.is_waiting and not self.has_unregistered

    @property
    def stamp(self) -> str:
        """A hash of the displayed data, which polling uses to detect changes."""
        tiles = [
            (tile.key, tile.count, tile.capped, tile.oldest_at, tile.begun, tile.over_threshold) for tile in self.tiles
        ]
        return stamp_of(
            self.at, tiles, [cause.shown for cause in self.causes], self.rates, self.left_out, bucket_seconds=60
        )


type _Counted = tuple[list[Tile], list[Tally]]


def overview(scope: Scope) -> Overview:
    """Return the overview page's data for the tenants in `scope`. `causes.for_person` adapts it to a user."""
    at = items_clock()
    params = functools.cache(lambda: scope.params | {"at": at, "kinds": open_job_types() if scope.sees_all else []})
    with in_parts(generic_plans=True) as parts:
        waiting = parts.read("unknown, quarantined and failed items", lambda: _waiting(scope, at=at)) or ([], [])
        claimed = parts.read("claimed and stalled items", lambda: _claimed(scope, params())) or ([], [])
        queued = parts.read("queued items", lambda: _queued(scope, params())) or []
        retrying = parts.read("retrying items", lambda: _retrying(scope, at=at)) or ([], [])
        of_hour = parts.read("the rates", lambda: rates(scope, at=at))
        tiles = {tile.key: tile for tile in (*waiting[0], *claimed[0], *queued, *retrying[0])}
        cut = {tile.key for tile in waiting[0] if tile.count > _sum(waiting[1], tile.key)}
        cut |= {tile.key for tile in claimed[0] if tile.capped}
        found = causes([*waiting[1], *claimed[1], *retrying[1]], cut=cut, at=at, parts=parts)
    in_order = tuple(tiles[key] for key in THRESHOLDS if key in tiles)
    return Overview(at=at, tiles=in_order, causes=found, rates=of_hour, left_out=parts.left_out)


def causes_like(scope: Scope, named: Cause, *, at: datetime.datetime, parts: Parts) -> tuple[Waiting, ...]:
    """Return the causes of one job type and state as `overview` does, without reading its other figures."""
    name = named.facts.name

    def count() -> tuple[list[Tally], bool]:
        if named.state == RETRYING:
            return retrying_tallies(scope)[0], False
        if named.state not in WAITING:
            found = _stalled(scope, scope.params | {"at": at, "kinds": [name]})
            return found, sum(one.count for one in found) > CAP
        found, totals = tallies(scope, [State(named.state)])
        return found, totals.get(named.state, Total()).count > _sum(found, named.state)

    found, is_cut = parts.read("its items", count) or ([], False)
    return causes([one for one in found if one.job_type == name], cut=[named.state] * is_cut, at=at, parts=parts)


def _waiting(scope: Scope, *, at: datetime.datetime) -> _Counted:
    found, totals = tallies(scope, WAITING)
    oldest = {one.condition: one.since for one in reversed(found)}
    if any(total.count > _sum(found, state) for state, total in totals.items()):
        heads = {
            f"oldest_{state}": range_of(state, scope).head(columns="i.updated_at AS since", take="1")
            for state in WAITING
        }
        oldest = dict(fetch_all(statements(_SQL)["oldest"].format(**heads), scope.params, using=DASHBOARD))
    of_states = {state.value: totals.get(state, Total()) for state in WAITING}
    tiles = [_tile(key, total.count, oldest.get(key), total.begun, at=at) for key, total in of_states.items()]
    if is_mirror():
        first = min((one.since for one in found if is_given_up(one.fault or one.because)), default=None)
        tiles.append(_tile("dead", dead_count(scope), first, None, at=at))
    return tiles, found


def _retrying(scope: Scope, *, at: datetime.datetime) -> _Counted:
    found, total = retrying_tallies(scope)
    since = min((one.since for one in found), default=None)
    is_cut = any(one.retries and one.retries.is_cut for one in found)
    return [_tile(RETRYING, total.count, since, total.begun, at=at, capped=is_cut)], found


def _stalled(scope: Scope, params: dict[str, Any]) -> list[Tally]:
    """Count the oldest stalled claims by job type. If they are more than `CAP`, there may be others."""
    flight = range_of(State.CLAIMED, scope)
    columns = f"i.job_type, i.tenant_digest, {LAPSED} AS lapsed, {STALLED_SINCE} AS since, {BEGUN} AS begun"
    stalled = functools.partial(flight.each, columns, [STALLED])
    sample = stalled(f"ORDER BY i.claimed_at LIMIT {CAP + 1}")
    if scope.sees_all:
        first = stalled(f"ORDER BY i.claimed_at LIMIT {OF_EACH_TYPE}")
        more = stalled(f"ORDER BY i.claimed_at OFFSET {OF_EACH_TYPE} LIMIT (SELECT {CAP})")  # as count_arm
        sample = f"({first}) UNION ALL ({more} LIMIT {CAP})"
    return [
        Tally(*row) for row in fetch_all(statements(_SQL)["stalled"].format(stalled=sample), params, using=DASHBOARD)
    ]


def _claimed(scope: Scope, params: dict[str, Any]) -> _Counted:
    """Return the overview's tiles for claimed and stalled items, and the stalled items' counts by job type."""
    flight, found = range_of(State.CLAIMED, scope), _stalled(scope, params)
    is_cut = sum(one.count for one in found) > CAP

    def tile(key: str, of: Sequence[Tally]) -> Tile:
        count, begun = min(sum(one.count for one in of), CAP), min(sum(one.begun for one in of), CAP)
        whole = _tile(key, count, min((one.since for one in of), default=None), begun, at=params["at"], capped=is_cut)
        unpaused = [one.since for one in of if one.condition != "lapsed" or one.paused < one.count]
        is_late = _tile(key, count, min(unpaused, default=None), begun, at=params["at"]).over_threshold
        return replace(whole, waits_for_limits=whole.over_threshold and not is_late)

    oldest = flight.each("i.claimed_at AS since", (), "ORDER BY i.claimed_at LIMIT 1")
    sql = statements(_SQL)["claimed"].format(claimed=capped_count_sql(flight, ()), oldest=oldest)
    ((count, since),) = fetch_all(sql, params | {"cap": CAP}, using=DASHBOARD)
    tiles = [
        tile("stalled", found),
        tile("without_progress", [one for one in found if one.condition == "without_progress"]),
        _tile("claimed", min(count, CAP), since, None, at=params["at"], capped=count > CAP),
    ]
    return tiles, found


def _queued(scope: Scope, params: dict[str, Any]) -> list[Tile]:
    queue = range_of(State.QUEUED, scope)
    # For all tenants this reads only the index ranges of unregistered job types; for some tenants, the oldest items of
    # their backlog.
    unregistered = "NOT EXISTS (SELECT FROM fencewatch.job_type j WHERE j.name = part.kind)"
    pending, claimed = pending_range(State.QUEUED, scope), range_of(State.CLAIMED, scope)
    # If the planner knew how few claims are pending, a generic plan would read the whole table instead of their index.
    is_asked = "num_nonnulls(i.pending_since) > 0"
    most_asked = 0 if is_mirror() else CAP + 1  # no mirrored item is pending, and the search reads every claim
    sql = statements(_SQL)["queue"].format(
        pending=capped_count_sql(pending, ()),
        oldest_pending=pending.each(f"{pending.since} AS since", (), f"ORDER BY {pending.since} LIMIT 1"),
        asked=claimed.each(
            "i.pending_since AS since", [is_asked], f"ORDER BY i.job_type, i.claimed_at LIMIT {most_asked}"
        ),
        queued=capped_count_sql(queue, ()),
        oldest_queued=queue.each(f"{queue.since} AS since", (), f"ORDER BY {queue.since} LIMIT 1"),
        unregistered=queue.each(
            f"i.job_type, {queue.since} AS since",
            [unregistered] if scope.sees_all else [],
            f"ORDER BY {queue.since} LIMIT {CAP + 1}",
        ),
    )
    (row,) = fetch_all(sql, params | {"cap": CAP}, using=DASHBOARD)
    queued, *others = (
        _tile(key, min(count, CAP), since, None, at=params["at"], capped=count > CAP)
        for key, (count, since) in {"queued": row[:2], "unregistered": row[2:4], "pending": row[4:6]}.items()
    )
    if queued.over_threshold and row[6]:
        given = {"at": params["at"], "tenants": None if scope.sees_all else list(scope.tenants)}
        queued = replace(queued, waits_for_limits=not fetch_row(statements(_SQL)["is_late"], given, using=DASHBOARD)[0])
    return [queued, *others]


def _sum(found: Iterable[Tally], state: str) -> int:
    return sum(one.count for one in found if one.condition == state)


def _tile(
    key: str,
    count: int,
    since: datetime.datetime | None,
    begun: int | None,
    *,
    at: datetime.datetime,
    capped: bool = False,
) -> Tile:
    return Tile(
        key=key,
        count=count,
        capped=capped,
        oldest_at=since,
        oldest_seconds=None if since is None else max(0.0, (at - since).total_seconds()),
        begun=begun,
        threshold_seconds=THRESHOLDS[key],
    )
