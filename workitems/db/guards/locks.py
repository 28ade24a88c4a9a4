"""Locking for online schema changes: short lock timeouts, retries, and an advisory lock that serialises changes."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from django.core.management.base import CommandError
from django.db import Error, OperationalError
from psycopg.errors import DeadlockDetected, LockNotAvailable

from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value

PATIENCE_SECONDS = 60.0  # how long to retry while other transactions hold the tables
LOCK_ERRORS = (LockNotAvailable, DeadlockDetected)
# Open transactions that hold a lock on one of our tables. Autovacuum, which has no user, is left out: it cancels
# itself.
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
    """Call `step`, which must set a lock timeout. If it times out, wait for the blocking transactions, and retry.

    Raises: CommandError, with the blocking pids, if they outlast PATIENCE_SECONDS.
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
    """Poll until the transactions that now lock Fencewatch's tables have ended. Polling blocks no other session."""
    holders = set(fetch_all(_HOLDERS, using=using))
    while time.monotonic() < deadline:
        time.sleep(0.5)  # let the sessions that queued behind the last attempt go first
        holders &= set(fetch_all(_HOLDERS, using=using))
        if not holders:
            return
    named = f" (pid in pg_stat_activity: {', '.join(sorted(pid for _, pid in holders))})" if holders else ""
    raise CommandError(
        f"Long transactions, such as a dump, hold tables of Fencewatch{named}. The installed release keeps working."
        " Run this command again when they have finished."
    )


@contextmanager
def timeout(duration: str, *, using: str) -> Iterator[None]:
    """Set the session's lock_timeout for the duration of the block. "0" disables the timeout."""
    before = fetch_value("SHOW lock_timeout", using=using)
    execute("SELECT set_config('lock_timeout', %s, false)", [duration], using=using)
    try:
        yield
    finally:
        _finally("SELECT set_config('lock_timeout', %s, false)", before, using=using)


@contextmanager
def advisory_lock(name: str, *, using: str, while_waiting: Callable[[], None]) -> Iterator[None]:
    """Hold a session-level advisory lock. Until it is acquired, call `while_waiting` twice a second, which may raise.

    This polls, because a statement that waits for the lock would deadlock with the holder's CREATE INDEX CONCURRENTLY.
    """
    while not fetch_value("SELECT pg_try_advisory_lock(hashtextextended(%s, 0))", [name], using=using):
        while_waiting()
        time.sleep(0.5)
    try:
        yield
    finally:
        _finally("SELECT pg_advisory_unlock(hashtextextended(%s, 0))", name, using=using)


def _finally(statement: str, value: str, *, using: str) -> None:
    # If the connection is lost there is nothing to undo, and a second error would hide the original one.
    with suppress(Error):
        execute(statement, [value], using=using)
