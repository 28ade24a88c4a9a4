"""Cursor paging for lists whose query has none of its own."""

import datetime
from collections.abc import Callable, Iterable

from fencewatch.dashboard.api.fields import Paging
from fencewatch.workitems.queries.common.cursors import Position, seal, unseal

NO_TIME = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)  # for positions in a list that is not sorted by time


def position_in(query: Paging, *, of_list: str) -> Position | None:
    """Return the position after which the requested page starts. Raise BadCursor."""
    return unseal(query.cursor, of_list=of_list) if query.cursor else None


def page_of[Row](
    rows: Iterable[Row], query: Paging, *, place: Callable[[Row], Position], of_list: str
) -> tuple[list[Row], str | None]:
    """Return the requested page of `rows`, in the order of `place`, and the cursor of the next page.

    No two rows may have the same place. `rows` must have one row beyond the page, if there is one.
    """
    after = position_in(query, of_list=of_list)
    rest = sorted((row for row in rows if after is None or place(row) > after), key=place)
    page = rest[: query.limit]
    return page, seal(place(page[-1]), of_list=of_list) if len(rest) > len(page) else None
