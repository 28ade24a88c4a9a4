"""Locks for changes of the schema while work goes on: short waits, retries, and one change at a time."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from django.core.management.base import CommandError
from django.db import Error, OperationalError
from psycopg.errors import DeadlockDetected, LockNotAvailable

from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value

PATIENCE_SECONDS = 60.0  # for the tables, while others use them
LOCK_ERRORS = (LockNotAvailable, DeadlockDetected)
# Open transactions that have one of our tables. Autovacuum has no user, and gives way by itself.
_HOLDERS = """
SELECT DISTINCT l.virtualtransaction, coalesce(l.pid::text, 'a prepared transaction')
  FROM pg_locks l
  JOIN pg_class c ON c.oid = l.relation AND c.relnamespace = 'fencewatch'::regnamespace
  JOIN pg_database d ON d.oid = l.database AND d.datname = current_database()
 WHERE l.granted
   AND NOT EXISTS (SELECT FROM pg_stat_activity a
                    WHERE a.pid = l.pid AND (a.usesysid IS NULL OR a.pid = pg_backend_pid()))
"""


def is_lock_failure(error: Exception) -> bool:
    """Return whether this is a lock timeout or a deadlock, raised by psycopg or wrapped by Django."""
    return isinstance(error, LOCK_ERRORS) or isinstance(error.__cause__, LOCK_ERRORS)


def retrying[T](step: Callable[[], T], *, using: str) -> T:
    """Run a step that sets a lock timeout. After a timeout, wait for the transactions in its way and run it again.

    Raises: CommandError, which names their sessions, if they outlast PATIENCE_SECONDS.
    """
    deadline = None
    while True:
        try:
            return step()
        except (OperationalError, *LOCK_ERRORS) as error:
            if not is_lock_failure(error):
                raise
        deadline = deadline or time.monotonic() + PATIENCE_SECONDS
        _let_others_finish(using=using, deadline=deadline)


def _let_others_finish(*, using: str, deadline: float) -> None:
    """Wait for the transactions that have our tables now. This asks for no lock, so nobody waits behind it."""
    holders = set(fetch_all(_HOLDERS, using=using))
    while time.monotonic() < deadline:
        time.sleep(0.5)  # let the sessions that queued behind the last attempt go first
        holders &= set(fetch_all(_HOLDERS, using=using))
        if not holders:
            return
    named = f" (pid in pg_stat_activity: {', '.join(sorted(pid for _, pid in holders))})" if holders else ""
    raise CommandError(
        f"Long transactions, such as a dump, hold tables of Fencewatch{named}. The installed release goes on working."
        " Run this command again when those are over."
    )


@contextmanager
def timeout(duration: str, *, using: str) -> Iterator[None]:
    """Give the session this lock_timeout for a while. "0" waits without a limit."""
    before = fetch_value("SHOW lock_timeout", using=using)
    execute("SELECT set_config('lock_timeout', %s, false)", [duration], using=using)
    try:
        yield
    finally:
        _finally("SELECT set_config('lock_timeout', %s, false)", before, using=using)


@contextmanager
def advisory_lock(name: str, *, using: str, while_waiting: Callable[[], None]) -> Iterator[None]:
    """Hold a session's advisory lock. `while_waiting` is called twice a second until then, and may raise.

    This polls: a statement that waits for the lock would deadlock with the holder's CREATE INDEX CONCURRENTLY.
    """
    while not fetch_value("SELECT pg_try_advisory_lock(hashtextextended(%s, 0))", [name], using=using):
        while_waiting()
        time.sleep(0.5)
    try:
        yield
    finally:
        _finally("SELECT pg_advisory_unlock(hashtextextended(%s, 0))", name, using=using)


def _finally(statement: str, value: str, *, using: str) -> None:
    # A lost session has nothing left to undo, and the error that ended it says more than this one.
    with suppress(Error):
        execute(statement, [value], using=using)
