"""An action's short transaction in the team's database: it locks one row, updates it conditionally, and commits."""

import contextlib
import threading
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Any

import psycopg
from psycopg import sql
from psycopg.pq import TransactionStatus

from fencewatch.workitems.db.interrupting import interrupt
from fencewatch.workitems.mirror.table.catalog import Column
from fencewatch.workitems.mirror.table.connection import SETTINGS, CannotWatch, connect
from fencewatch.workitems.mirror.table.profile import WHY_NOT
from fencewatch.workitems.mirror.table.rows import SEARCH, Key, Row, look_up
from fencewatch.workitems.mirror.table.table import NO_TENANT, Table, has_known_schema
from fencewatch.workitems.mirror.writing import changes
from fencewatch.workitems.mirror.writing.changes import TableRefused
from fencewatch.workitems.states import State

# If this process freezes, the server ends its transaction, and so frees the row for the team's workers.
_SETTINGS = SETTINGS | {"statement_timeout": "4s", "lock_timeout": "2s", "idle_in_transaction_session_timeout": "10s"}
_SETTINGS |= {SEARCH: "on"}
_DURABLE = "SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'"


class Transaction:
    """A transaction in the team's database, on a connection of its own. Closing it without `commit` rolls it back."""

    def __init__(self, address: Mapping[str, str]) -> None:
        self.address = address
        self._connection = connect(address)
        self.server_version = self._connection.info.server_version
        self._missed_lock = False
        # A full pooler accepts the connection, and then holds its first statement for minutes.
        seconds = max(0, float(self._connection.info.get_parameters().get("connect_timeout") or 0))
        deadline, began = threading.Timer(seconds, interrupt, [self._connection]), time.monotonic()
        try:
            if seconds:
                deadline.start()
            self.begin()
        except psycopg.Error:
            self.close()
            if 0 < seconds <= time.monotonic() - began:
                raise psycopg.OperationalError(f"no answer in {seconds:g} s, as from a pooler that is full") from None
            raise
        finally:
            deadline.cancel()

    def begin(self) -> None:
        """Begin the next transaction on this connection, after `commit` or `roll_back`. Raises psycopg.Error."""
        self._connection.execute(f"BEGIN ISOLATION LEVEL READ COMMITTED; {_locally(**_SETTINGS)}; {_DURABLE}".encode())

    def read(self, statement: str, values: Sequence[Any] = (), settings: Mapping[str, str] | None = None) -> list[Any]:
        """Run one read-only statement, and return its rows. A savepoint confines its settings and errors."""
        try:
            self._connection.execute(f"SAVEPOINT r; {_locally(**settings or {}, transaction_read_only='on')}".encode())
            return self._connection.execute(statement.encode(), values).fetchall()
        finally:
            if not self._connection.closed:
                self._connection.execute("ROLLBACK TO r; RELEASE r")

    def lock(self, table: Table, key: Key) -> None:
        """Lock the rows with this key, unless the profile never writes: a lock needs UPDATE. Raises psycopg.Error."""
        if settings := table.settings:
            self._connection.execute(_locally(**settings).encode())
        if table.profile.write:
            statement = f"SELECT FROM {table.name} t WHERE {_equal(table.found_by)} FOR NO KEY UPDATE"
            self._missed_lock = not self._connection.execute(statement.encode(), key).rowcount

    def locked_rows(self, table: Table, key: Key) -> list[Row]:
        """Return the rows that `lock` has locked. Raises CannotWatch, TableRefused or psycopg.Error."""
        # The lock may have waited for a migration.
        if cause := replace(table, is_known=has_known_schema(self, table)).read_only:
            raise CannotWatch(cause)
        rows = look_up(self, table, [key], searches=True)
        if rows and self._missed_lock:
            raise TableRefused("row security lets the role read the row, but not update it")
        return rows

    def update(self, table: Table, row: Row, item: Mapping[str, Any]) -> tuple[str, Row]:
        """Make the locked `row` follow its changed `item`. Return this transaction's id and the row as it is then.

        Raises TableRefused or psycopg.Error.
        """
        lists = changes.lists_for(table, row, item)
        for n, (name, set_list) in enumerate(lists.items()):
            # Another row with this operation id may have run the operation, or may still, unless it has failed for
            # good.
            if name == "requeue" and self.has_twin(table, row, counts_failed=False):
                raise TableRefused("another row has its operation id", because="identity_shared")
            before, row = row, self._set(table, row, set_list, safe_for=() if n else lists)
            changes.check(table, name, before, self._a_moment_later(table, row), item)
        ((xid,),) = self._connection.execute("SELECT pg_current_xact_id()::text").fetchall()
        return xid, row

    def rehearse(self, table: Table, row: Row, items: Sequence[Mapping[str, Any]]) -> None:
        """Dry-run `update` for each item until one succeeds. If the table refuses all, raise the last one's error."""
        for item in items:
            passed_over = () if item is items[-1] else (TableRefused, psycopg.Error)
            with contextlib.suppress(*passed_over), self._connection.transaction(force_rollback=True):
                self.update(table, row, item)
                return

    def _set(self, table: Table, row: Row, set_list: str, *, safe_for: Collection[str]) -> Row:
        """Run one UPDATE, if the row is as it was read, and no reason has arisen against the lists in `safe_for`.

        The row's lock does not ensure that, because a profile may also read other rows and tables.
        """
        names = ["state", "fence", "attempts", "payload_hash", "payload"]
        names.append("claim" if row.state == State.CLAIMED and table.profile.tells_claims else "version")
        conditions = [_equal(table.key)]
        conditions += [
            f"{table.values[one]} IS NOT DISTINCT FROM ${n}" for n, one in enumerate(names, len(row.key) + 1)
        ]
        barred = [name for name in safe_for if WHY_NOT.get(name) in table.profile.read]
        conditions += [f"NOT {table.values['why_not']} ? '{name}'" for name in barred]
        seen = [getattr(row, name) for name in names]
        statement = f"UPDATE {table.name} t SET {set_list} WHERE {' AND '.join(conditions)}"
        changed = self._connection.execute(statement.encode(), [*row.key, *seen]).rowcount
        self._connection.execute("SET CONSTRAINTS ALL IMMEDIATE")  # so that the commit has nothing left to refuse
        after = look_up(self, table, [tuple(row.key[: len(table.found_by)])], searches=True)
        if len(after) == 1 and not changed and seen != [getattr(after[0], name) for name in names]:
            raise TableRefused("the row's claim has changed", because="changed_meanwhile")
        if len(after) == 1 and not changed and after[0].why_not.keys() & barred:
            raise TableRefused("the profile now gives a reason against it", because="unsafe_for_row")
        if changed != 1 or len(after) != 1:
            raise TableRefused(changes.UNDONE)
        return after[0]

    def _a_moment_later(self, table: Table, row: Row) -> Row:
        """Return a written row with the state and the `claimable` that a worker's next claim will find."""
        if not (value := table.later_values):
            return row
        statement = f"SELECT {value['state']}, {value['is_claimable']} FROM {table.name} t WHERE {_equal(table.key)}"
        ((state, is_claimable),) = self.read(statement, row.key)
        return row._replace(state=state, is_claimable=is_claimable)

    def has_twin(self, table: Table, row: Row, *, counts_failed: bool) -> bool:
        """Return whether a row with another key has this row's tenant and operation id. Raises TableRefused."""
        read, value = table.profile.read, table.values
        if table.mapped or "operation_id" not in read:  # the key has found all of them
            return False
        # The ids are compared in their own types, so that the team's index can be used.
        of_row = f"FROM {table.name} t WHERE {_equal(table.key)}"
        twins = (
            f"SELECT 1 FROM {table.name} t WHERE ({read['operation_id']}) = (SELECT ({read['operation_id']}) {of_row})"
            f" AND NOT ({_equal(table.key)})"
        )
        if not counts_failed:
            twins += f" AND {value['state']} IS DISTINCT FROM 'failed_terminal'"
        # A row without a tenant may belong to any tenant.
        if (tenant := read.get("tenant_id")) and row.tenant_id != NO_TENANT:
            of_type = f"SELECT typcategory = 'S' FROM pg_type WHERE oid = pg_typeof((SELECT ({tenant}) {of_row}))"
            ((is_text,),) = self.read(of_type, row.key)
            has_none = f"({tenant}) IS NULL OR ({tenant}) = ''" if is_text else f"({tenant}) IS NULL"
            twins += f" AND (({tenant}) = (SELECT ({tenant}) {of_row}) OR {has_none})"
        try:
            return bool(self.read(f"{twins} LIMIT 1", row.key, table.settings))
        except psycopg.errors.QueryCanceled:
            raise TableRefused("the search for rows with the same read.operation_id needs an index on it") from None

    def commit(self) -> None:
        """Commit. After a psycopg.Error, the change may or may not be committed."""
        if self._connection.execute("COMMIT").statusmessage != "COMMIT":
            raise psycopg.OperationalError("the transaction was rolled back")

    def roll_back(self) -> None:
        """Roll back what is not committed. If that fails, end the connection, which does the same."""
        try:
            if self._connection.info.transaction_status != TransactionStatus.IDLE:
                self._connection.execute("ROLLBACK")
        except psycopg.Error:
            self.close()

    def close(self) -> None:
        """End the connection."""
        self._connection.close()


@lru_cache
def _locally(**settings: str) -> str:
    """Return a statement that changes settings until the transaction ends.

    It has no parameters, so it can share a round trip with other statements.
    """
    calls = (f"set_config({sql.quote(name)}, {sql.quote(value)}, true)" for name, value in settings.items())
    return f"SELECT {', '.join(calls)}"


def _equal(columns: Sequence[Column]) -> str:
    """Return the condition that these columns have the values of the first parameters, which are text."""
    return " AND ".join(f"t.{one.quoted} = ${n}::text::{one.type}" for n, one in enumerate(columns, start=1))
