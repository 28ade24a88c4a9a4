"""The rows that a lookup reads in the work table: the one that it asks about, and successes for its trial."""

import contextlib
import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from threading import Lock
from typing import Any, NamedTuple, Protocol

import django.db
import psycopg

from fencewatch.workitems.features.foreign.sources import SourceError
from fencewatch.workitems.mirror.table.connection import CannotWatch
from fencewatch.workitems.protocol import Claim

type Values = Mapping[str, str | None]  # by placeholder

_reading = Lock()


@dataclass(frozen=True, kw_only=True)
class Row:
    """A row's values. `age` is the seconds since it may first have run, or, for a known success, since it ended."""

    values: Values = field(repr=False)
    age: float = 0.0
    attempts: int | None = None
    key: Sequence[str] = field(default=(), repr=False)  # in an attached table
    item_id: int | None = None  # of the item that mirrors it
    is_gone: bool = False
    is_tenant_made_up: bool = False


class Selection(NamedTuple):
    """The rows of a job type, and the placeholders to read of them. Prefixes are of operation id and payload reference."""

    job_type: str
    prefixes: tuple[str, str]
    narrower: Sequence[tuple[str, str]]  # those of the job types that take some of these rows
    names: Sequence[str]


class Rows(Protocol):
    """A job type's rows in the work table. Each method raises SourceError."""

    def of(self, claim: Claim) -> Row:
        """Return an item's row."""

    def successes(self, row: Row | None, *, same: Collection[str]) -> list[Row]:
        """Return other, succeeded rows with `row`'s values for the placeholders `same`; its tenant's if it has any."""

    def is_shared(self, row: Row, names: Collection[str]) -> bool:
        """Return whether another row has the same values for these placeholders."""

    def note_twin(self, row: Row) -> None:
        """Search for another row with the same tenant and operation id, and if there is one, store that with the item."""

    def columns(self) -> list[str]:
        """Return the names of the table's columns."""


@contextlib.contextmanager
def reading() -> Iterator[None]:
    """Let one lookup at a time read the work table, and turn an error into a SourceError that quotes no row."""
    try:
        with _reading:
            yield
    except psycopg.errors.QueryCanceled:
        raise SourceError("a search in the work table took too long; index the columns that the lookup names") from None
    except (psycopg.Error, django.db.Error, CannotWatch) as error:
        raise SourceError(f"the work table was not read ({type(error).__name__})") from None


@dataclass(frozen=True)
class AdoptedRows:
    """`Rows` of a table in Fencewatch's own database (rows.sql)."""

    selection: Selection
    using: str = "reconciler"

    def of(self, claim: Claim) -> Row:
        """Return an item's row."""
        for row in self._rows("foreign_row(%s, %s, %s)", claim.tenant_id, claim.operation_id):
            return row
        raise SourceError("the row is gone")

    def successes(self, row: Row | None, *, same: Collection[str]) -> list[Row]:
        """Return other, succeeded rows with `row`'s values for the placeholders `same`; its tenant's if it has any."""
        prefixes = json.dumps([self.selection.prefixes, *self.selection.narrower])

        def search(wanted: Values) -> list[Row]:
            call = "foreign_successes(%s, %s::jsonb, %s::jsonb, %s)"
            found = self._rows(call, prefixes, json.dumps(wanted), row.age if row else 0.0)
            return [one for one in found if row is None or one.values != row.values]

        return of_tenant_first(search, row, accounts(row, same))

    def is_shared(self, row: Row, names: Collection[str]) -> bool:
        """Return whether another row has the same values for these placeholders."""
        wanted = json.dumps({name: row.values[name] for name in names})
        return bool(self._call("has_foreign_twins(%s::jsonb)", wanted)[0][0])

    def note_twin(self, row: Row) -> None:
        """Do nothing, because the tenant and the operation id are this table's primary key."""

    def columns(self) -> list[str]:
        """Return the names of the table's columns."""
        return [name for (name,) in self._call("work_columns()")]

    def _rows(self, call: str, *values: Any) -> list[Row]:
        found = self._call(call, list(self.selection.names), *values)
        return [Row(values=json.loads(text), age=age, attempts=attempts) for text, age, attempts in found]

    def _call(self, call: str, *values: Any) -> list[Any]:
        with reading(), contextlib.closing(django.db.connections[self.using].copy()) as database:
            database.ensure_connection()
            statement = f"SELECT * FROM fencewatch.{call}"  # noqa: S608
            with database.connection.transaction():
                database.connection.execute("SET LOCAL statement_timeout = '4s'")
                return psycopg.Cursor(database.connection).execute(statement.encode(), values).fetchall()


def accounts(row: Row | None, same: Collection[str]) -> list[Values]:
    """Return the values by which to search for successes: first with the row's tenant, then without if that may be."""
    if row is None:
        return [{}]
    wanted = {name: row.values[name] for name in same}
    return [wanted] if "tenant_id" in same else [wanted | {"tenant_id": row.values["tenant_id"]}, wanted]


def of_tenant_first(search: Callable[[Values], list[Row]], row: Row | None, choices: Sequence[Values]) -> list[Row]:
    """Return the successes that `search` finds for the first choice. If none precedes `row`, add the next one's that do."""
    found = search(choices[0])
    if row is None or len(choices) == 1 or any(one.age >= row.age for one in found):
        return found
    return found + [one for one in search(choices[1]) if not found or one.age >= row.age]
