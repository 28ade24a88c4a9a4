"""The SQL of one write to one locked row, and what its replies say."""

from collections.abc import Sequence
from typing import Any

from fencewatch.workitems.mirror.table.rows import Row
from fencewatch.workitems.mirror.table.statements import Statement, Write, statements_of
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.mirror.writing.changes import UNDONE, TableRefused
from fencewatch.workitems.mirror.writing.transaction import Query, Sent
from fencewatch.workitems.states import State


class RowWrite:
    """A write that applies if its row is as it was read, and no reason has arisen against the writes `barred`.

    The row's lock does not ensure that, because a profile may also read other rows and tables.
    """

    def __init__(self, table: Table, name: str, write: Write, *, row: Row, barred: Sequence[str]) -> None:
        self.name, self.row = name, row
        self._table, self._write, self._barred = table, write, barred
        self._whens = dict.fromkeys((one.when for one in statements_of(write) if one.when), False)
        columns = enumerate(table.key, start=1)
        self._key = " AND ".join(f"t.{column.quoted} = ${n}::text::{column.type}" for n, column in columns)
        fields = ["state", "fence", "attempts", "payload_hash", "payload"]
        fields.append("claim" if row.state == State.CLAIMED and table.profile.tells_claims else "version")
        self._seen: dict[str, Any] = {field: getattr(row, field) for field in fields}

    @property
    def question(self) -> Query | None:
        """The query for the conditions of its statements, if they have any. Its answer must be given to `choose`."""
        whens = ", ".join(f"({when}) IS TRUE" for when in self._whens)
        return (f"SELECT {whens} FROM {self._table.name} t WHERE {self._key}", self.row.key) if whens else None

    def choose(self, answer: Sequence[Sequence[bool]]) -> None:
        """Take the rows that `question` has returned."""
        for values in answer:
            self._whens = dict(zip(self._whens, values, strict=True))

    @property
    def removes_row(self) -> bool:
        """True if the row must be gone afterwards."""
        return any(one.removes_row for one in self._chosen.values())

    @property
    def _chosen(self) -> dict[int, Statement]:
        statements = enumerate(statements_of(self._write), start=1)
        return {number: one for number, one in statements if not one.when or self._whens[one.when]}

    def queries(self) -> list[Query]:
        """Return one conditional UPDATE, or for a list of statements their locks, the comparison, and themselves."""
        table, key = self._table, self.row.key
        same = [f"{table.values[field]} IS NOT DISTINCT FROM ${n}" for n, field in enumerate(self._seen, len(key) + 1)]
        same += [f"(({when}) IS TRUE) = {value}" for when, value in self._whens.items()]
        is_same = " AND ".join(same)
        is_safe = " AND ".join(f"NOT {table.values['why_not']} ? '{name}'" for name in self._barred) or "true"
        values = [*key, *self._seen.values()]
        if isinstance(self._write, str):
            return [(f"UPDATE {table.name} t SET {self._write} WHERE {self._key} AND {is_same} AND {is_safe}", values)]
        texts = [one.texts(table=table.name, key=self._key) for one in self._chosen.values()]
        return [
            *((lock, key) for lock, _ in texts if lock),  # first, or a worker could replace a row after the comparison
            (f"SELECT {is_same}, {is_safe} FROM {table.name} t WHERE {self._key}", values),
            *((statement, key) for _, statement in texts),
        ]

    def require_done(self, sent: Sent, after: Row | None) -> None:
        """Raise TableRefused or psycopg.Error unless each statement has changed one row. `after` is the row now."""
        if isinstance(self._write, str):
            sent.released.result()
            changed = sent.replies[0].result().command_tuples
            if after and not changed:
                is_same = all(getattr(after, field) == value for field, value in self._seen.items())
                _require_comparison(is_same=is_same, is_safe=not after.why_not.keys() & self._barred)
            if changed != 1:
                raise TableRefused(UNDONE)
            return
        # The first statement that went wrong is the cause, although a later one may have raised an error.
        comparison, *replies = sent.replies[-len(self._chosen) - 1 :]
        ((is_same, is_safe),) = comparison.rows() or [(False, True)]
        _require_comparison(is_same=is_same, is_safe=is_safe)
        for number, reply in zip(self._chosen, replies, strict=True):
            if (changed := reply.result().command_tuples) != 1:
                raise TableRefused(
                    f"statement {number} of write.{self.name} would change {changed} rows instead of one"
                )
        sent.released.result()
        if self.name == "requeue" and self.removes_row and len(replies) == 1:
            raise TableRefused("write.requeue would remove the row, but no `when` lets a statement queue it elsewhere")


def _require_comparison(*, is_same: bool, is_safe: bool) -> None:
    if not is_same:
        raise TableRefused("the row's claim has changed", because="changed_meanwhile")
    if not is_safe:
        raise TableRefused("the profile now gives a reason against it", because="unsafe_for_row")
