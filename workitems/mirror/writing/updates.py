"""Repeats the changes of a group's items in their locked rows, and checks each row afterwards."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple, Self

import psycopg

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.mirror.table.profile import WHY_NOT
from fencewatch.workitems.mirror.table.rows import Key, Row, by_keys
from fencewatch.workitems.mirror.table.statements import Write
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.mirror.writing import changes
from fencewatch.workitems.mirror.writing.changes import TableRefused
from fencewatch.workitems.mirror.writing.row_write import RowWrite
from fencewatch.workitems.mirror.writing.transaction import Transaction
from fencewatch.workitems.mirror.writing.twins import ask_twins

MOST_UPDATES = 60  # each is a subtransaction, and more than 64 would slow down every query on the team's server


class GroupTooLarge(FencewatchError):
    """Nothing was done, but a group of `fits` rows may succeed. If the cause `is_lasting`, so is that size."""

    def __init__(self, cause: str, *, fits: int, is_lasting: bool = False) -> None:
        super().__init__(cause)
        self.fits, self.is_lasting = max(1, fits), is_lasting


class Change(NamedTuple):
    """A locked row as it was read, and its item after the action."""

    row: Row
    item: Mapping[str, Any]


class Updated(NamedTuple):
    """The result of `update_rows`, by item id."""

    xid: str  # of the team's transaction
    rows: dict[int, Row]  # as they are now
    errors: dict[int, Exception]  # their rows are unchanged


def update_rows(theirs: Transaction, table: Table, wanted: Mapping[int, Change]) -> Updated:
    """Undo earlier updates of this transaction, and make each row follow its item, or else leave it unchanged.

    Raises GroupTooLarge. Raises TableRefused or psycopg.Error if a statement on all rows fails.
    """
    errors: dict[int, Exception] = {}
    attempt = _Attempt(theirs, table, wanted).run()
    if any(isinstance(error, psycopg.errors.QueryCanceled) for error in attempt.errors.values()):
        theirs.lift_deadline()  # it is a single row, because a group would have raised GroupTooLarge
        attempt = _Attempt(theirs, table, wanted).run()
    if attempt.failed_checks:  # unlike an UPDATE that has raised an error, these have later updates on top of them
        for one in attempt.failed_checks:  # another row's update may be the cause, so each must also fail alone
            errors |= _Attempt(theirs, table, {one: wanted[one]}).run().errors if len(wanted) > 1 else attempt.errors
        attempt = _Attempt(theirs, table, {one: wanted[one] for one in wanted if one not in errors}).run()
    if attempt.failed_checks:
        raise GroupTooLarge("its rows affect each other", fits=len(wanted) // 2)
    return Updated(attempt.xid, attempt.rows, errors | attempt.errors)


class _Attempt:
    """One run of the writes of some rows. All first writes share their round trips, and so do all second ones."""

    def __init__(self, theirs: Transaction, table: Table, wanted: Mapping[int, Change]) -> None:
        self._theirs, self._table, self._wanted = theirs, table, wanted
        self.rows = {one: change.row for one, change in wanted.items()}  # those without an error
        self.errors: dict[int, Exception] = {}
        self._touched: set[int] = set()  # an UPDATE of their rows has run to its end
        self._lists: dict[int, dict[str, Write]] = {}
        for one, change in wanted.items():
            try:
                self._lists[one] = changes.lists_for(table, change.row, change.item)
            except TableRefused as error:
                self._fail(one, error)

    @property
    def failed_checks(self) -> list[int]:
        """The items that have an error, although an UPDATE of their row is still part of the transaction."""
        return [one for one in self.errors if one in self._touched]

    def run(self) -> Self:
        """Undo earlier updates, and update the rows."""
        theirs, most_lists = self._theirs, max(map(len, self._lists.values()), default=0)
        if sum(map(len, self._lists.values())) > MOST_UPDATES:
            raise GroupTooLarge("its rows need too many updates", fits=MOST_UPDATES // most_lists, is_lasting=True)
        theirs.undo_updates()
        xid = theirs.ask_xid()
        for position in range(most_lists):
            names = {one: [*self._lists[one]][position] for one in self.rows if position < len(self._lists[one])}
            self._run_lists(names, is_first=position == 0)
        self.xid: str = xid.rows()[0][0]
        return self

    def _run_lists(self, names: Mapping[int, str], *, is_first: bool) -> None:
        theirs, table = self._theirs, self._table
        writes = self._writes(names, is_first=is_first)
        # Another row with this operation id may have run the operation, or may still, unless it has failed for good.
        # The search follows the updates, so that it also finds two rows that this group has both requeued. But it starts
        # from the row, so it comes before the row's removal.
        requeued = [write for write in writes.values() if write.name == "requeue"]
        read_early = ask_twins(theirs, table, [one.row for one in requeued if one.removes_row], counts_failed=False)
        sent = theirs.update([write.queries() for write in writes.values()])
        keys = [write.row.key_in(table) for write in writes.values()]
        read, read_later = theirs.ask_rows(table, keys), self._ask_a_moment_later(keys)
        read_twins = ask_twins(theirs, table, [one.row for one in requeued if not one.removes_row], counts_failed=False)
        has_overflowed = theirs.ask_overflow()
        late = [n for n, one in enumerate(sent) if isinstance(one.error, psycopg.errors.QueryCanceled)]
        if theirs.is_group and late:
            raise GroupTooLarge("its updates take too long", fits=late[0] // 2)
        if has_overflowed():
            raise GroupTooLarge("the table's triggers add subtransactions", fits=len(names) // 2, is_lasting=True)
        twins = read_early() | read_twins()
        found, later = {row.key_in(table): row for row in read()}, read_later()
        for (one, write), key, replies in zip(writes.items(), keys, sent, strict=True):
            if not replies.error:  # also with no row changed, because a trigger may have written something
                self._touched.add(one)
            try:
                if tuple(write.row.key) in twins and not replies.error:
                    raise TableRefused("another row has its operation id", because="identity_shared")
                write.require_done(replies, found.get(key))
                self.rows[one] = self._checked(one, write, found.get(key), later.get(key, {}))
            except (psycopg.Error, TableRefused) as error:
                self._fail(one, error)

    def _writes(self, names: Mapping[int, str], *, is_first: bool) -> dict[int, RowWrite]:
        """Return each item's write of this name, with the statements that its row needs."""
        table, writes = self._table, {}
        for one, name in names.items():
            barred = [other for other in self._lists[one] if is_first and WHY_NOT.get(other) in table.profile.read]
            writes[one] = RowWrite(table, name, self._lists[one][name], row=self.rows[one], barred=barred)
        asked = {one: self._theirs.ask(*write.question) for one, write in writes.items() if write.question}
        for one, reply in asked.items():
            writes[one].choose(reply.rows())
        return writes

    def _checked(self, one: int, write: RowWrite, after: Row | None, later: Mapping[str, Any]) -> Row:
        """Return the row as a write has left it, or raise TableRefused with the condition that fails."""
        if write.removes_row and not after:
            return changes.as_removed(write.name, write.row)
        if not after:
            raise TableRefused(f"write.{write.name} or a trigger removes the row without declaring that")
        if write.removes_row or after.is_shared:
            raise TableRefused(changes.UNDONE)
        changes.check(self._table, write.name, write.row, after._replace(**later), self._wanted[one].item)
        return after

    def _ask_a_moment_later(self, keys: Sequence[Key]) -> Callable[[], dict[Key, dict[str, Any]]]:
        """Queue the reading of the state and the `claimable` that a worker's next claim will find."""
        if not (keys and (value := self._table.later_values)):
            return dict
        rows, values, settings = by_keys(self._table, keys)
        reply = self._theirs.ask(
            f"SELECT fencewatch_n, {value['state']}, {value['is_claimable']} {rows}", values, settings
        )
        return lambda: {keys[n - 1]: {"state": state, "is_claimable": can} for n, state, can in reply.rows()}

    def _fail(self, one: int, error: Exception) -> None:
        self.errors[one] = error
        del self.rows[one]
