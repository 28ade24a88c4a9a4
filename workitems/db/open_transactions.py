"""Waiting for the transactions of other sessions, which may still act on what they read before a change."""

import time
from collections.abc import Callable, Iterable
from typing import Any

# Open transactions, except those with neither a snapshot nor a write (they have read nothing) and autovacuum (no user).
_OPEN = """
SELECT l.virtualxid, 'process ' || a.pid
  FROM pg_stat_activity a JOIN pg_locks l ON l.pid = a.pid AND l.locktype = 'virtualxid' AND l.granted
 WHERE a.datname = current_database() AND a.pid <> pg_backend_pid() AND a.usesysid IS NOT NULL
   AND coalesce(a.backend_xid, a.backend_xmin) IS NOT NULL
"""
_PREPARED = "SELECT transaction::text, 'prepared' FROM pg_prepared_xacts WHERE database = current_database()"


def await_end(query: Callable[[str], Iterable[tuple[Any, ...]]], *, seconds: float) -> str | None:
    """Wait, without blocking anybody, until the transactions open now have ended, and then the prepared ones.

    `query` runs a statement in autocommit mode. If a wait exceeds `seconds`, return a name such as `process 4711`.
    """
    for listing in (_OPEN, _PREPARED):
        older, until = set(query(listing)), time.monotonic() + seconds
        while older := older.intersection(query(listing)):
            if time.monotonic() > until:
                return str(min(older)[1])
            time.sleep(0.05)
    return None
