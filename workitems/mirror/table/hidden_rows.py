"""Searches for rows that a profile's `unfinished` hides from the scans, although they have not ended."""

import psycopg

from fencewatch.workitems.mirror.table.connection import LONGEST_SECONDS, Reads, Source
from fencewatch.workitems.mirror.table.rows import BY_PAGES
from fencewatch.workitems.mirror.table.table import Table

MOST_PAGES = 256  # in one step
STEP_SECONDS = 0.05  # steps shrink if they take longer, and are cancelled after twice that


def may_hide_rows(table: Table) -> bool:
    """Return whether `unfinished` comes from a profile. A mapping's is always right."""
    return not table.mapped and "unfinished" in table.profile.read


def hidden_states(source: Reads, table: Table, rest: str, *, seconds: float = LONGEST_SECONDS) -> list[str]:
    """Return the states of the hidden rows among those that `rest` selects.

    Raises psycopg.Error, also if the query takes longer than `seconds`.
    """
    statement = f"""
SELECT DISTINCT state
  FROM (SELECT CASE WHEN ({table.unfinished}) IS NOT TRUE THEN coalesce({table.state}, 'not understood') END
          FROM {table.name} t {rest}) r (state)
 WHERE state NOT IN ('succeeded', 'failed_terminal')
"""
    settings = {"statement_timeout": f"{seconds}s", **({} if table.is_view else BY_PAGES), **table.settings}
    return sorted(state for (state,) in source.read(statement, (), settings))


class Search:
    """Searches for hidden rows in steps, from the table's end, over and over. It stays on pages that have one."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._end, self._size = 0, MOST_PAGES
        self._has_found = False

    def step(self, table: Table, *, pages: int) -> bool:
        """Search the next few of the table's `pages`, and return whether a hidden row is known."""
        if table.is_view or not may_hide_rows(table):
            return False
        self._end = min(self._end, pages) or pages
        start = max(0, self._end - self._size)
        chosen = f"WHERE t.ctid >= '({start},0)' AND t.ctid < '({self._end},0)'"
        try:
            self._has_found = bool(hidden_states(self._source, table, chosen, seconds=2 * STEP_SECONDS))
            has_failed = False
        # `unfinished` may exist precisely to keep scans away from rows that fail or are slow to read.
        except psycopg.Error:
            has_failed = True
        if not self._has_found:
            if not has_failed or self._size == 1:
                self._end = start
            shrinks = has_failed or self._source.last_seconds > STEP_SECONDS
            self._size = max(1, self._size // 4) if shrinks else min(MOST_PAGES, self._size * 2)
        return self._has_found
