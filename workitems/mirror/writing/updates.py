"""Repeats the changes of a group's items in their locked rows, and checks each row afterwards."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple, Self

import psycopg

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.mirror.table.profile import WHY_NOT
from fencewatch.workitems.mirror.table.rows import Key, Row, by_keys
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.mirror.writing import changes
from fencewatch.workitems.mirror.writing.changes import TableRefused
from fencewatch.workitems.mirror.writing.transaction import Transaction
from fencewatch.workitems.mirror.writing.twins import ask_twins
from fencewatch.workitems.states import State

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
    """One run of the SET lists of some rows. All first lists share a round trip, and so do all second lists."""

    def __init__(self, theirs: Transaction, table: Table, wanted: Mapping[int, Change]) -> None:
        self._theirs, self._table, self._wanted = theirs, table, wanted
        self.rows = {one: change.row for one, change in wanted.items()}  # those without an error
        self.errors: dict[int, Exception] = {}
        self._touched: set[int] = set()  # an UPDATE of their rows has run to its end
        self._lists: dict[int, dict[str, str]] = {}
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
        barred = {one: self._barred(one) if is_first else [] for one in names}
        counts = theirs.update([self._update(one, name, barred[one]) for one, name in names.items()])
        keys = [self.rows[one].key_in(table) for one in names]
        read, read_later = theirs.ask_rows(table, keys), self._ask_a_moment_later(keys)
        # Another row with this operation id may have run the operation, or may still, unless it has failed for good.
        # The search follows the updates, so that it also finds two rows that this group has both requeued.
        requeued = [self.rows[one] for one, name in names.items() if name == "requeue"]
        read_twins = ask_twins(theirs, table, requeued, counts_failed=False)
        has_overflowed = theirs.ask_overflow()
        if theirs.is_group and (in_time := _updates_in_time(counts)) < len(counts):
            raise GroupTooLarge("its updates take too long", fits=in_time // 2)
        if has_overflowed():
            raise GroupTooLarge("the table's triggers add subtransactions", fits=len(names) // 2, is_lasting=True)
        twins = read_twins()
        found, later = {row.key_in(table): row for row in read() if not row.is_shared}, read_later()
        for (one, name), count in zip(names.items(), counts, strict=True):
            before = self.rows[one]
            try:
                changed = count()
                self._touched.add(one)  # also with no row changed, because a trigger may have written something
                if tuple(before.key) in twins:
                    raise TableRefused("another row has its operation id", because="identity_shared")
                after = self._changed_row(before, found.get(before.key_in(table)), changed=changed, barred=barred[one])
                as_claimed = after._replace(**later.get(before.key_in(table), {}))
                changes.check(table, name, before, as_claimed, self._wanted[one].item)
                self.rows[one] = after
            except (psycopg.Error, TableRefused) as error:
                self._fail(one, error)

    def _barred(self, one: int) -> list[str]:
        """Return the names of an item's lists against which the profile can give a reason."""
        return [name for name in self._lists[one] if WHY_NOT.get(name) in self._table.profile.read]

    def _update(self, one: int, name: str, barred: Sequence[str]) -> tuple[str, list[Any]]:
        """Return an UPDATE that applies if the row is as it was read, and no reason has arisen against `barred`.

        The row's lock does not ensure that, because a profile may also read other rows and tables.
        """
        table, row = self._table, self.rows[one]
        seen = self._seen(row)
        conditions = [f"t.{column.quoted} = ${n}::text::{column.type}" for n, column in enumerate(table.key, start=1)]
        conditions += [
            f"{table.values[field]} IS NOT DISTINCT FROM ${n}" for n, field in enumerate(seen, len(row.key) + 1)
        ]
        conditions += [f"NOT {table.values['why_not']} ? '{list_name}'" for list_name in barred]
        statement = f"UPDATE {table.name} t SET {self._lists[one][name]} WHERE {' AND '.join(conditions)}"
        return statement, [*row.key, *seen.values()]

    def _seen(self, row: Row) -> dict[str, Any]:
        fields = ["state", "fence", "attempts", "payload_hash", "payload"]
        fields.append("claim" if row.state == State.CLAIMED and self._table.profile.tells_claims else "version")
        return {field: getattr(row, field) for field in fields}

    def _changed_row(self, before: Row, after: Row | None, *, changed: int, barred: Sequence[str]) -> Row:
        """Return the row that an UPDATE has changed, or raise TableRefused with the reason why it has not."""
        if after and not changed:
            if any(getattr(after, field) != value for field, value in self._seen(before).items()):
                raise TableRefused("the row's claim has changed", because="changed_meanwhile")
            if after.why_not.keys() & barred:
                raise TableRefused("the profile now gives a reason against it", because="unsafe_for_row")
        if changed != 1 or not after:
            raise TableRefused(changes.UNDONE)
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


def _updates_in_time(counts: Sequence[Callable[[], int]]) -> int:
    """Return the number of UPDATEs before the first that was cancelled."""
    for position, count in enumerate(counts):
        try:
            count()
        except psycopg.errors.QueryCanceled:
            return position
        except psycopg.Error:
            continue
    return len(counts)
