"""Searches for rows that a profile's `unfinished` hides from the scans, although they have not ended."""

import psycopg

from fencewatch.workitems.features.mirror.rows import BY_PAGES
from fencewatch.workitems.features.mirror.source import Reads, Source
from fencewatch.workitems.features.mirror.table import Table

MOST_PAGES = 256  # in one step
STEP_SECONDS = 0.02  # steps shrink if they take longer


def hidden_states(source: Reads, table: Table, rest: str) -> list[str]:
    """Return the states of such rows among those that `rest` selects, or none if these cannot be read in time."""
    statement = f"""
SELECT DISTINCT state
  FROM (SELECT CASE WHEN ({table.unfinished}) IS NOT TRUE THEN coalesce({table.values["state"]}, 'not understood') END
          FROM {table.name} t {rest}) r (state)
 WHERE state NOT IN ('succeeded', 'failed_terminal')
"""
    try:
        found = source.read(statement, (), ({} if table.is_view else BY_PAGES) | table.settings)
    except (psycopg.errors.QueryCanceled, psycopg.errors.SerializationFailure, psycopg.DataError):
        return []  # `unfinished` may be there to spare the scans just these rows
    return sorted(state for (state,) in found)


class Search:
    """Goes through the table in steps, from its end, again and again. It stays at the pages that have such a row."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._end, self._size = 0, MOST_PAGES

    def step(self, table: Table, *, pages: int) -> bool:
        """Return whether the next few of the table's `pages` have such a row. Raises what `Source.read` raises."""
        if table.mapped or table.is_view or "unfinished" not in table.profile.read:
            return False
        self._end = min(self._end, pages) or pages
        start = max(0, self._end - self._size)
        if hidden_states(self._source, table, f"WHERE t.ctid >= '({start},0)' AND t.ctid < '({self._end},0)'"):
            return True
        self._end = start
        is_slow = self._source.last_seconds > STEP_SECONDS
        self._size = max(MOST_PAGES // 32, self._size // 4) if is_slow else min(MOST_PAGES, self._size * 2)
        return False
