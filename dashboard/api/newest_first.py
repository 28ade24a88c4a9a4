"""Cursor paging over all shards, for lists of rows that have a time and a UUID."""

import datetime
from collections.abc import Callable, Sequence
from uuid import UUID

from fencewatch.dashboard.api.endpoints import ApiRequest
from fencewatch.dashboard.api.fields import Listing, Paging
from fencewatch.workitems.queries.common import cursors

type Place = tuple[datetime.datetime, UUID]


def newest_first[Row](
    request: ApiRequest,
    query: Paging,
    read: Callable[[Place | None, int], Sequence[Row]],
    place_of: Callable[[Row], Place],
) -> tuple[list[Row], Listing]:
    """Return one page of a list. `read(before, take)` returns a shard's newest rows before a place."""
    name = f"{request.path_info} {query.model_dump_json(exclude={'cursor', 'limit'})}"
    start = cursors.unseal(query.cursor, of_list=name) if query.cursor else None
    before = (start.since, UUID(bytes=start.digest)) if start else None
    parts, missing = request.caller.query_each(lambda _: read(before, query.limit + 1)), [*request.caller.missing]
    rows = sorted((row for part in parts.values() for row in part), key=place_of, reverse=True)
    if len(rows) <= query.limit:
        return rows, Listing(next=None, missing_shards=missing)
    at, last = place_of(rows[query.limit - 1])
    cursor = cursors.seal(cursors.Position(since=at, digest=last.bytes), of_list=name)
    return rows[: query.limit], Listing(next=cursor, missing_shards=missing)
