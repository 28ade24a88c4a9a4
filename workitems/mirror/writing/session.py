"""The connections and the inspected table that consecutive writes share, as those of a batch do."""

import contextlib

import psycopg

from fencewatch.workitems.conf import options
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table.catalog import is_current
from fencewatch.workitems.mirror.table.connection import CannotWatch, parse_url
from fencewatch.workitems.mirror.table.profile import Description
from fencewatch.workitems.mirror.table.rows import Item
from fencewatch.workitems.mirror.table.table import Table, inspect
from fencewatch.workitems.mirror.writing.changes import TableRefused
from fencewatch.workitems.mirror.writing.transaction import Transaction

BUSY = (psycopg.errors.LockNotAvailable, psycopg.errors.DeadlockDetected, psycopg.errors.QueryCanceled)
MOST_INSPECTIONS = 2  # for one lock, which may have waited for a migration


class Session:
    """A connection to the team's database, and one to Fencewatch's outside the action. Each opens at its first use."""

    def __init__(self) -> None:
        self._stack = contextlib.ExitStack()
        self._ours: Mirror | None = None
        self._theirs: Transaction | None = None
        self._inspected: tuple[Description, Table] | None = None

    def close(self) -> None:
        """End both connections. Another use opens them again."""
        self._disconnect()
        self._stack.close()
        self._ours = None

    @property
    def mirror(self) -> Mirror:
        """The mirror, on a connection that commits each statement."""
        self._ours = self._ours or self._stack.enter_context(Mirror.connected())
        return self._ours

    def lock(self, item: Item, described: Description) -> tuple[Transaction, Table]:
        """Lock the item's row in a new transaction. Return the transaction, and the table as it is under the lock.

        Raises CannotWatch, TableRefused or psycopg.Error.
        """
        if self._theirs and self._inspected and self._inspected[0] == described:
            try:
                self._theirs.begin()
                if _lock(self._theirs, self._inspected[1], item):
                    return self._theirs, self._inspected[1]
            except BUSY:
                raise
            except psycopg.Error:  # the connection has ended, or the table has changed
                pass
        for _ in range(MOST_INSPECTIONS):
            self._disconnect()
            self._theirs = Transaction(parse_url(options.ATTACHED_URL))
            table = inspect(self._theirs, described)
            if table.read_only:
                raise CannotWatch(table.read_only)
            if _lock(self._theirs, table, item):
                self._inspected = (described, table)
                return self._theirs, table
        raise TableRefused("the table is being altered", because="locked")

    def unlock(self) -> None:
        """Roll back the transaction in the team's database, if one is open."""
        if self._theirs:
            self._theirs.roll_back()

    def _disconnect(self) -> None:
        if self._theirs:
            self._theirs.close()
        self._theirs = self._inspected = None


def _lock(theirs: Transaction, table: Table, item: Item) -> bool:
    """Lock the item's row, which keeps migrations out. Return whether the table is still as it was inspected."""
    if key := item.key_in(table):
        theirs.lock(table, key)
    return is_current(theirs, table.relation)
