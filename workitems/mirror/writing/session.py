"""The connections and the inspected table that consecutive writes share, as those of a batch do."""

import contextlib
import math
from collections.abc import Sequence
from dataclasses import replace

import psycopg

from fencewatch.workitems.conf import options
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table.catalog import STAMP_OF
from fencewatch.workitems.mirror.table.connection import CannotWatch, parse_url
from fencewatch.workitems.mirror.table.profile import Description
from fencewatch.workitems.mirror.table.rows import Item
from fencewatch.workitems.mirror.table.table import Table, has_known_schema, inspect
from fencewatch.workitems.mirror.writing.changes import TableRefused
from fencewatch.workitems.mirror.writing.transaction import BUSY, Locks, Transaction
from fencewatch.workitems.mirror.writing.updates import GroupTooLarge

MOST_ITEMS = 50  # of a group, as in fencewatch.next_group
HOLD_SECONDS = 0.6  # for how long a group should hold its rows
MOST_INSPECTIONS = 2  # for one lock, which may have waited for a migration


class Session:
    """A connection to the team's database, and one to Fencewatch's outside the action. Each opens at its first use."""

    def __init__(self) -> None:
        self.group_size = self._largest = MOST_ITEMS  # the most items that the next group should have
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

    def lock(self, items: Sequence[Item], described: Description, *, waits: bool) -> tuple[Transaction, Table, Locks]:
        """Lock the items' rows in a new transaction. Return it, the table as it is under the locks, and the locks.

        Raises CannotWatch, TableRefused or psycopg.Error.
        """
        if self._theirs and self._inspected and self._inspected[0] == described:
            try:
                self._theirs.begin()
                if locks := _lock(self._theirs, self._inspected[1], items, waits=waits):
                    return self._theirs, self._inspected[1], locks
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
            if locks := _lock(self._theirs, table, items, waits=waits):
                self._inspected = (described, table)
                return self._theirs, table, locks
        raise TableRefused("the table is being altered", because="locked")

    def note_group(self, rows: int, *, seconds: float) -> None:
        """Size the next group by the time for which this one has held its rows."""
        fitting = math.ceil(rows * HOLD_SECONDS / seconds)
        self.group_size = min(fitting, 2 * self.group_size, self._largest)

    def shrink(self, error: GroupTooLarge) -> None:
        """Size the next group so that it avoids this error."""
        self.group_size = error.fits
        if error.is_lasting:
            self._largest = error.fits

    def unlock(self) -> None:
        """Roll back the transaction in the team's database, if one is open."""
        if self._theirs:
            self._theirs.roll_back()

    def _disconnect(self) -> None:
        if self._theirs:
            self._theirs.close()
        self._theirs = self._inspected = None


def _lock(theirs: Transaction, table: Table, items: Sequence[Item], *, waits: bool) -> Locks | None:
    """Lock the items' rows, which keeps migrations out. Return None if the table is no longer as it was inspected."""
    locks = theirs.lock(table, [key for item in items if (key := item.key_in(table))], waits=waits)
    stamp = theirs.ask(STAMP_OF, [table.name])
    is_known = has_known_schema(theirs, table)  # the lock may have waited for a migration
    if stamp.rows() != [(table.relation.stamp,)]:
        return None
    if cause := replace(table, is_known=is_known).read_only:
        raise CannotWatch(cause)
    return locks()
