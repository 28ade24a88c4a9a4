"""Functions that merge per-shard query results into one. Each needs at least one result.

The merged result's time, `at`, is the latest of the shards' database times.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from operator import attrgetter
from typing import Any

from fencewatch.workitems.queries.common.cursors import Position, seal, unseal
from fencewatch.workitems.queries.inbox.inbox import Inbox
from fencewatch.workitems.queries.overview.overview import THRESHOLDS, Overview, Tile
from fencewatch.workitems.queries.overview.rates import Rate, Rates
from fencewatch.workitems.queries.work import find
from fencewatch.workitems.queries.work.lists import SIZE, Page


def overviews(found: Sequence[Overview]) -> Overview:
    """Merge the shards' overview pages. Counts are summed; causes stay separate because a batch cannot span shards."""
    tiles = [[tile for one in found for tile in one.tiles if tile.key == key] for key in THRESHOLDS]
    rates = [one.rates for one in found if one.rates]
    return Overview(
        at=max(one.at for one in found),
        tiles=tuple(_tile(same, is_whole=len(same) == len(found)) for same in tiles if same),
        causes=_in_order((one.causes for one in found), "is_later", "urgency", "since"),
        rates=_rates(rates) if rates else None,
        left_out=tuple(dict.fromkeys(part for one in found for part in one.left_out)),
    )


def inboxes(found: Sequence[Inbox]) -> Inbox:
    """Merge the shards' inbox pages into one that has all their lines."""
    if len(found) == 1:
        return found[0]
    lines = ("groups", "first_runs", "conflicts", "rejected")
    oldest_first: dict[str, Any] = {kind: _in_order(map(attrgetter(kind), found), "oldest_at") for kind in lines}
    return replace(
        found[0],
        **oldest_first,
        at=max(one.at for one in found),
        twins=_in_order((one.twins for one in found), "count")[::-1],
        left_out=tuple(dict.fromkeys(part for one in found for part in one.left_out)),
    )


def findings(found: Sequence[find.Found]) -> find.Found:
    """Merge the shards' search results, dropping the duplicates that exist while a tenant moves between shards."""
    rows = tuple({row.digest: row for one in found for row in one.rows}.values())
    more = len(rows) > find.MAX_RESULTS or any(one.more for one in found)
    return find.Found(rows=rows[: find.MAX_RESULTS], at=max(one.at for one in found), more=more)


def pages(found: Sequence[Page], cursor: str | None, *, size: int) -> Page:
    """Merge the pages that the shards returned for the same cursor into one page."""
    if len(found) == 1:
        return found[0]
    places = {digest: place for one in found for digest, place in one.places.items()}
    rows, onward, backward = one_page(
        {row.digest: row for one in found for row in one.rows}.values(),
        [(one.next_cursor, one.previous_cursor) for one in found],
        place=lambda row: places[row.digest],
        newest_first=found[0].filters.order == "newest",
        cursor=cursor,
        of_list=found[0].filters.name,
        size=size,
    )
    counts = [one.count for one in found if one.count is not None]
    return replace(
        found[0],
        rows=rows,
        places=places,
        workers={digest: name for one in found for digest, name in one.workers.items()},
        at=max(one.at for one in found),
        next_cursor=onward,
        previous_cursor=backward,
        count=sum(counts) if len(counts) == len(found) else None,
        capped=any(one.capped for one in found),
    )


def one_page[Row](
    rows: Iterable[Row],
    cursors: Sequence[tuple[str | None, str | None]],
    *,
    place: Callable[[Row], Position],
    newest_first: bool,
    cursor: str | None,
    of_list: str,
    size: int = SIZE,
) -> tuple[tuple[Row, ...], str | None, str | None]:
    """Cut the rows fetched from all shards down to one page, and return it with its next and previous cursors.

    `cursor` is the requested position, `cursors` each shard's own (next, previous) pair, and `place` a row's sort key.
    """
    back = cursor is not None and unseal(cursor, of_list=of_list).back
    near = sorted(rows, key=place, reverse=newest_first != back)
    # Rows from two shards can tie on position. Keep ties together, since a cursor cannot point between them.
    taken = near[:size] + [row for row in near[size:] if place(row) == place(near[size - 1])]
    is_cut, shown = len(taken) < len(near), tuple(taken[::-1] if back else taken)
    if not shown:
        return (), None, None
    goes_on = (is_cut and not back) or any(onward for onward, _ in cursors)
    goes_back = (is_cut and back) or any(backward for _, backward in cursors)
    return (
        shown,
        seal(place(shown[-1]), of_list=of_list) if goes_on else None,
        seal(replace(place(shown[0]), back=True), of_list=of_list) if goes_back else None,
    )


def _in_order[Line](found: Iterable[Iterable[Line]], *by: str) -> tuple[Line, ...]:
    return tuple(sorted((line for lines in found for line in lines), key=attrgetter(*by)))


def _tile(same: Sequence[Tile], *, is_whole: bool) -> Tile:
    oldest = max(
        same, key=lambda tile: (tile.over_threshold, tile.oldest_seconds is not None, tile.oldest_seconds or 0)
    )
    return replace(
        oldest,
        count=sum(tile.count for tile in same),
        capped=not is_whole or any(tile.capped for tile in same),
        begun=None if oldest.begun is None else sum(tile.begun or 0 for tile in same),
    )


def _rates(found: Sequence[Rates]) -> Rates:
    late = next((one for one in found if one.is_late), found[0])
    return replace(
        late, takeovers=_rate([one.takeovers for one in found]), quarantines=_rate([one.quarantines for one in found])
    )


def _rate(same: Sequence[Rate]) -> Rate:
    sums: dict[str, Any] = {name: sum(getattr(one, name) for one in same) for name in vars(same[0])}
    sums["threshold"] = same[0].threshold
    return Rate(**sums)
