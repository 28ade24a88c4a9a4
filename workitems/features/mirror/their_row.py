"""An action's short transaction in the team's database: it locks one row, updates it conditionally, and commits."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

import psycopg

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.mirror.rows import Key, Row, look_up
from fencewatch.workitems.features.mirror.source import SETTINGS, connect, set_locally
from fencewatch.workitems.features.mirror.table import Column, Table, literal

# If this process freezes, the server ends its transaction, and so frees the row for the team's workers.
_SETTINGS = SETTINGS | {"statement_timeout": "4s", "lock_timeout": "2s", "idle_in_transaction_session_timeout": "10s"}
_DURABLE = "SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'"


class TableRefused(FencewatchError):
    """The team's table does not take a change as it was meant. The message gives the cause, and quotes no row."""


class Transaction:
    """A transaction in the team's database, on a connection of its own. Closing it without `commit` rolls it back."""

    def __init__(self, address: Mapping[str, str]) -> None:
        self.address = address
        self._connection = connect(address)
        self._locked: list[Any] = []  # the further key of each locked row, as text
        try:
            self._connection.execute("BEGIN ISOLATION LEVEL READ COMMITTED")
            set_locally(self._connection, _SETTINGS)
            self._connection.execute(_DURABLE)
        except psycopg.Error:
            self.close()
            raise

    def read(self, statement: str, values: Sequence[Any] = (), settings: Mapping[str, str] | None = None) -> list[Any]:
        """Run one statement that writes nothing, and return its rows. Its settings and its errors end with it."""
        with self._connection.transaction(force_rollback=True):
            if settings:
                set_locally(self._connection, settings)
            return self._connection.execute(statement.encode(), values).fetchall()

    def lock(self, table: Table, key: Key) -> None:
        """Lock the rows with this identity. Raises psycopg.Error."""
        set_locally(self._connection, table.settings)
        same, values = _same_identity(table, key)
        further = ", ".join(f"t.{column.quoted}::text" for column in table.further_key)
        statement = f"SELECT {further} FROM {table.name} t WHERE {same} FOR NO KEY UPDATE"
        self._locked = self._connection.execute(statement.encode(), values).fetchall()

    def locked_rows(self, table: Table, key: Key) -> list[Row]:
        """Return the rows that `lock` has locked. Raises TableRefused or psycopg.Error."""
        rows = look_up(self, table, [key])
        if rows and not self._locked:
            raise TableRefused("row security lets the role read the row, but not update it")
        return rows

    def update(self, table: Table, row: Row, item: Mapping[str, Any]) -> tuple[str, Row]:
        """Change the locked `row` as `item` was changed. Return this transaction's id and the row as it is then.

        Raises TableRefused or psycopg.Error.
        """
        key = (row.tenant_id, row.operation_id)
        same, values = _same_identity(table, key)
        conditions = [same]
        for column, text in zip(table.further_key, self._locked[0], strict=True):
            values.append(text)
            conditions.append(f"t.{column.quoted} = ${len(values)}::text::{column.type}")
        for name in ("state", "fence", "attempts", "payload_hash", "version"):
            if name in table.columns or name == "version":
                values.append(getattr(row, name))
                conditions.append(f"{table.values[name]} IS NOT DISTINCT FROM ${len(values)}")
        new = _changes(table, row, item)
        changes = [f"{table.written[name].quoted} = {value}" for name, value in new.items()]
        statement = f"UPDATE {table.name} t SET {', '.join(changes)} WHERE {' AND '.join(conditions)}"
        changed = self._connection.execute(statement.encode(), values).rowcount
        self._connection.execute("SET CONSTRAINTS ALL IMMEDIATE")  # so that the commit has nothing left to refuse
        after = look_up(self, table, [key])
        meant = {name: item[name] for name in ("state", "fence", *{"max_attempts"} & new.keys())}
        if changed != 1 or [{name: getattr(one, name) for name in meant} for one in after] != [meant]:
            raise TableRefused("a trigger or a policy has undone or altered the change")
        ((xid,),) = self._connection.execute("SELECT pg_current_xact_id()::text").fetchall()
        return xid, after[0]

    def commit(self) -> None:
        """Commit. After a psycopg.Error, the change may or may not be committed."""
        if self._connection.execute("COMMIT").statusmessage != "COMMIT":
            raise psycopg.OperationalError("the transaction was rolled back")

    def close(self) -> None:
        """End the connection."""
        self._connection.close()


def _same_identity(table: Table, key: Key) -> tuple[str, list[Any]]:
    conditions = (f"t.{one.quoted} = ${n}::text::{one.type}" for n, one in enumerate(table.identity, start=1))
    return " AND ".join(conditions), list(key[-len(table.identity) :])


def _changes(table: Table, row: Row, item: Mapping[str, Any]) -> dict[str, str]:
    """Return the new SQL value of each column. A change that keeps the state leaves the lease and the time alone."""
    written = table.written
    changes: dict[str, str | None] = {"fence": f"coalesce(t.{written['fence'].quoted}, 0) + 1"}
    if item["outcome_code"] != (row.outcome_code or None) and "outcome_code" in written:
        changes["outcome_code"] = _text_or_empty(written["outcome_code"], item["outcome_code"])
    if row.max_attempts is not None and item["max_attempts"] > row.max_attempts and item["state"] == "queued":
        changes["max_attempts"] = str(int(item["max_attempts"]))
    if item["state"] != row.state:
        own = next((yours for yours, usual in table.states.items() if usual == item["state"]), None)
        if own is None:
            raise TableRefused(f"the table has no state for {item['state']}. Name it by --state {item['state']}=…")
        changes |= {"state": literal(own), "updated_at": "clock_timestamp()"}
        changes |= {name: _text_or_empty(written[name], None) for name in written if name.startswith("lease_")}
    return {name: value for name, value in changes.items() if value is not None and name in written}


def _text_or_empty(column: Column, text: str | None) -> str | None:
    """Return the SQL value nearest to `text` that the column takes, or None if it must keep its value."""
    if column.category == "S" and (text is not None or column.is_not_null):
        return f"{literal(text or '')}::{column.full_type}"  # the cast cuts it to the column's length
    if text is None:
        return None if column.is_not_null else "NULL"
    is_number = column.category == "N" and re.fullmatch("[0-9]{1,4}", text)  # a status code; any integer holds it
    return literal(text) if is_number or text in column.labels else None
