"""A short transaction in the team's database: it locks a group of rows, updates each conditionally, and commits."""

import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

import psycopg
from psycopg import sql
from psycopg.pq import TransactionStatus

from fencewatch.workitems.db.interrupting import interrupt
from fencewatch.workitems.mirror.table.connection import SETTINGS, connect
from fencewatch.workitems.mirror.table.rows import SEARCH, Key, Row, by_keys, look_up, look_up_query
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.mirror.writing.pipeline import Pipeline, Reply

BUSY = (psycopg.errors.LockNotAvailable, psycopg.errors.DeadlockDetected, psycopg.errors.QueryCanceled)
GROUP_SECONDS = 0.9  # from the lock of the rows to the deadline, at most
# If this process freezes, the server ends its transaction, and so frees the rows for the team's workers.
_SETTINGS = SETTINGS | {"statement_timeout": "4s", "lock_timeout": "2s", "idle_in_transaction_session_timeout": "10s"}
_SETTINGS |= {SEARCH: "on"}
_DURABLE = "SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'"
# A worker that waits for one of our rows looks for a deadlock once, after deadlock_timeout, and is aborted if it finds
# one. So no statement that may wait for a lock runs past a deadline, which comes before that.
_SET_DEADLINE = """SELECT set_config('fencewatch.deadline', (date_part('epoch', clock_timestamp())
    + least({}, 0.9 * date_part('epoch', current_setting('deadlock_timeout')::interval)))::text, true)"""
_MS_LEFT = "(1000 * (current_setting('fencewatch.deadline')::float8 - date_part('epoch', clock_timestamp())))::int"
# A wait takes at most half of the time left, so that the other rows of its group have the rest.
_LIMIT_WAITS = f"SELECT set_config('lock_timeout', greatest(1, {_MS_LEFT} / 2)::text, true)"
# After the deadline this fails, so that the server skips the statement that it guards.
_LIMIT_TIME = f"""{_LIMIT_WAITS},
    set_config('statement_timeout', coalesce(nullif(greatest(0, {_MS_LEFT}), 0)::text, 'no time is left'), true)"""
_HAS_OVERFLOWED = """
SELECT s.subxact_overflowed FROM pg_stat_get_backend_idset() b, pg_stat_get_backend_subxact(b) s
 WHERE pg_stat_get_backend_pid(b) = pg_backend_pid()
"""
# SKIP LOCKED and row security both leave rows out. The select list is computed between the two, so this setting lists
# the rows that the role may update.
_UPDATABLE = "current_setting('fencewatch.updatable', true)"
_NOTE_UPDATABLE = f"set_config('fencewatch.updatable', concat({_UPDATABLE}, ' ', fencewatch_n), true) IS NULL"


type Query = tuple[str, Sequence[Any]]  # a statement and its parameters


class Sent(NamedTuple):
    """The replies to the statements of one row's write."""

    replies: Sequence[Reply]
    released: Reply  # it has the error of any of them

    @property
    def error(self) -> psycopg.Error | None:
        """The error that has rolled them back, if any."""
        try:
            self.released.result()
        except psycopg.Error as error:
            return error
        return None


class Locks(NamedTuple):
    """The keys whose rows this transaction has locked, and those that SKIP LOCKED has left out."""

    held: Collection[Key]
    skipped: Collection[Key]  # another transaction has their rows


class Transaction:
    """A transaction in the team's database, on a connection of its own. Closing it without `commit` rolls it back.

    Methods that return a `Reply` or a function only queue their statements. Using a result sends all that are queued.
    """

    def __init__(self, address: Mapping[str, str]) -> None:
        self.address = address
        self._connection = connect(address)
        self._pipeline = Pipeline(self._connection)
        self.server_version = self._connection.info.server_version
        # A full pooler accepts the connection, and then holds its first statement for minutes.
        seconds = max(0, float(self._connection.info.get_parameters().get("connect_timeout") or 0))
        deadline, began = threading.Timer(seconds, interrupt, [self._connection]), time.monotonic()
        try:
            if seconds:
                deadline.start()
            self.begin()
            self._pipeline.send()
        except psycopg.Error:
            self.close()
            if 0 < seconds <= time.monotonic() - began:
                raise psycopg.OperationalError(f"no answer in {seconds:g} s, as from a pooler that is full") from None
            raise
        finally:
            deadline.cancel()

    def begin(self) -> None:
        """Queue the start of the next transaction on this connection, after `commit` or `roll_back`."""
        self.is_group = self._has_updates = False
        self._holds_rows, self._has_deadline = False, True
        for statement in ("BEGIN ISOLATION LEVEL READ COMMITTED", _locally(**_SETTINGS), _DURABLE):
            self._pipeline.add(statement)

    def ask(self, statement: str, values: Sequence[Any] = (), settings: Mapping[str, str] | None = None) -> Reply:
        """Queue one read-only statement. A savepoint confines its settings and errors."""
        self._pipeline.add("SAVEPOINT r")
        self._pipeline.add(_locally(**settings or {}, transaction_read_only="on"), may_fail=True)
        if self._holds_rows:
            self._limit_next(has_deadline=self.is_group)
        reply = self._pipeline.add(statement, values, may_fail=True)
        self._pipeline.sync()
        self._pipeline.add("ROLLBACK TO r")
        self._pipeline.add("RELEASE r")
        return reply

    def read(self, statement: str, values: Sequence[Any] = (), settings: Mapping[str, str] | None = None) -> list[Any]:
        """Run one read-only statement, and return its rows."""
        return self.ask(statement, values, settings).rows()

    def ask_rows(self, table: Table, keys: Collection[Key]) -> Callable[[], list[Row]]:
        """Queue `look_up` with searches. The returned function gives the rows, or raises psycopg.Error."""
        if not keys:
            return list
        reply = self.ask(*look_up_query(table, keys, searches=True))

        def rows() -> list[Row]:
            try:
                return list(map(Row._make, reply.rows()))
            except psycopg.errors.QueryCanceled:  # a write searches again, in its own condition
                if SEARCH not in table.values["why_not"]:
                    raise
                return look_up(self, table, keys)

        return rows

    def lock(self, table: Table, keys: Sequence[Key], *, waits: bool) -> Callable[[], Locks]:
        """Queue the locking of the rows with these keys. Unless it `waits`, it skips those that others have locked.

        Nothing is locked if the profile never writes, because a lock needs the privilege UPDATE.
        """
        if settings := table.settings:
            self._pipeline.add(_locally(**settings))
        if not (keys and table.profile.write):
            return lambda: Locks(held=keys, skipped=())
        if table.written and not waits:  # lock the table and its partitions as an UPDATE does: CREATE INDEX blocks that
            column = table.written[0].quoted
            self._pipeline.add(f"EXPLAIN UPDATE {table.name} t SET {column} = t.{column} WHERE true")
        rows, values, by_key = by_keys(table, keys)
        self._pipeline.add(_locally(**by_key))
        self.is_group, self._holds_rows = len(keys) > 1, True
        if self.is_group:  # its first row is held from the start of the next statement
            self._pipeline.add(_SET_DEADLINE.format(GROUP_SECONDS))
            self._limit_next(has_deadline=True)
        how = "FOR NO KEY UPDATE OF t" if waits else "FOR NO KEY UPDATE OF t SKIP LOCKED"
        locked = self._pipeline.add(f"SELECT fencewatch_n, {_NOTE_UPDATABLE} {rows} {how}", values)
        for name in by_key.keys() - table.settings.keys():  # the team's triggers must get their usual plans
            self._pipeline.add(f"SET LOCAL {name} TO DEFAULT")
        self._pipeline.add(_usual_limits() if self.is_group else _SET_DEADLINE.format(GROUP_SECONDS))
        updatable = self._pipeline.add(f"SELECT coalesce({_UPDATABLE}, '')")

        def locks() -> Locks:
            held = {n for n, _ in locked.rows()}
            skipped = set() if waits else set(map(int, updatable.rows()[0][0].split())) - held
            return Locks(held={keys[n - 1] for n in held}, skipped={keys[n - 1] for n in skipped})

        return locks

    def update(self, writes: Sequence[Sequence[Query]]) -> list[Sent]:
        """Queue the statements of several rows, each row's in a subtransaction that an error rolls back."""
        add, sent = self._pipeline.add, []
        if not self._has_updates:
            add("SAVEPOINT updates")
            self._has_updates = True
        add("SAVEPOINT one")
        for statements in writes:
            add("SET CONSTRAINTS ALL DEFERRED", may_fail=True)
            replies = []
            for statement, values in statements:
                self._limit_next(has_deadline=self._has_deadline)
                replies.append(add(statement, values, may_fail=True))
            self._limit_next(has_deadline=self._has_deadline)
            add("SET CONSTRAINTS ALL IMMEDIATE", may_fail=True)  # so that the commit has nothing left to refuse
            add(_usual_limits(), may_fail=True)  # also for the commit, which may have to queue for a NOTIFY
            sent.append(Sent(replies, add("RELEASE one", may_fail=True)))
            add("SAVEPOINT one")
            self._pipeline.sync()
            add("ROLLBACK TO one")  # after an error, this undoes the row. Otherwise the savepoint is new and empty
        add("RELEASE one")
        return sent

    def _limit_next(self, *, has_deadline: bool) -> None:
        """Queue the limits of the next statement. If its deadline has passed, it fails as if it were cancelled."""
        too_late = psycopg.errors.QueryCanceled("no time is left")
        self._pipeline.add(_LIMIT_TIME if has_deadline else _LIMIT_WAITS, may_fail=True, fails_as=too_late)

    def lift_deadline(self) -> None:
        """Let the updates of a single row run past its deadline. From then on, they wait for no lock."""
        self._has_deadline = False

    def ask_overflow(self) -> Callable[[], bool]:
        """Queue the question whether the team's triggers have added more subtransactions than the server caches."""
        if not self.is_group or self.server_version < 160_000:  # an older server does not tell
            return bool
        self.ask("SELECT pg_stat_clear_snapshot()")
        reply = self.ask(_HAS_OVERFLOWED)

        def has_overflowed() -> bool:
            try:
                return reply.rows() == [(True,)]
            except psycopg.ProgrammingError:  # nor do some hosting services
                return False

        return has_overflowed

    def undo_updates(self) -> None:
        """Queue the rollback of all updates. The rows stay locked."""
        if self._has_updates:
            self._pipeline.add("ROLLBACK TO updates")

    def ask_xid(self) -> Reply:
        """Queue the query for this transaction's id."""
        return self._pipeline.add("SELECT pg_current_xact_id()::text")

    def commit(self) -> None:
        """Commit. After a psycopg.Error, the change may or may not be committed."""
        if self._pipeline.add("COMMIT").result().command_status != b"COMMIT":
            raise psycopg.OperationalError("the transaction was rolled back")

    def roll_back(self) -> None:
        """Roll back what is not committed. If that fails, end the connection, which does the same."""
        self._pipeline.clear()
        try:
            if self._connection.info.transaction_status != TransactionStatus.IDLE:
                self._pipeline.add("ROLLBACK").result()
        except psycopg.Error:
            self.close()

    def close(self) -> None:
        """End the connection."""
        self._connection.close()


def _usual_limits() -> str:
    return _locally(statement_timeout=_SETTINGS["statement_timeout"], lock_timeout=_SETTINGS["lock_timeout"])


@lru_cache
def _locally(**settings: str) -> str:
    """Return a statement that changes settings until the transaction ends."""
    calls = (f"set_config({sql.quote(name)}, {sql.quote(value)}, true)" for name, value in settings.items())
    return f"SELECT {', '.join(calls)}"
