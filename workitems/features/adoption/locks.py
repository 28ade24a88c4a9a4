"""Short exclusive locks on a work table that workers are using.

Workers' statements queue behind a waiting lock request, so each request gives up after LOCK_MILLISECONDS and is
retried. If the table always has a transaction longer than that, no retry can succeed, so after GAP_SECONDS the timeout
rises to LONG_LOCK_MILLISECONDS.
"""

import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import cache
from typing import Any

from django.db import OperationalError, connections, transaction

from fencewatch.workitems.db.guards.locks import LOCK_ERRORS, advisory_lock, is_lock_failure
from fencewatch.workitems.features.adoption.inspection import CannotAdopt

LOCK_MILLISECONDS = 300
GAP_SECONDS = 30.0
LONG_LOCK_MILLISECONDS = 5_000
TIMEOUT_SECONDS = 600.0
_HOLDERS = """
SELECT string_agg(DISTINCT 'pid ' || l.pid || ' of ' || coalesce(a.usename, '?'), ', ')
  FROM pg_locks l
  JOIN pg_stat_activity a ON a.pid = l.pid AND a.datname = current_database()
  JOIN pg_class c ON c.oid = l.relation AND c.relname = 'work_item'
 WHERE l.granted AND l.pid <> pg_backend_pid()
"""

type Say = Callable[[str], None]


def adoption_lock(*, using: str, say: Say) -> AbstractContextManager[None]:
    """Hold the advisory lock that allows one adoption at a time, waiting up to TIMEOUT_SECONDS for its holder."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    say_once = cache(say)

    def wait() -> None:  # a killed run keeps the lock until its last statement finishes
        if time.monotonic() > deadline:
            raise CannotAdopt("Another run of `fencewatch adopt` is in progress on this database: wait for it.")
        say_once("waiting for another run of adopt, or for the last statement of one that was stopped")

    return advisory_lock("fencewatch.adopt", using=using, while_waiting=wait)


def with_table_lock(
    step: Callable[[Any], None],
    *,
    using: str,
    say: Say,
    before: Callable[[Any], None] = lambda cursor: None,
    table: str = "fencewatch.work_item",
) -> None:
    """Run `step` in a transaction that holds an exclusive lock on `table`, retrying after each lock timeout.

    `before` runs in the same transaction, before the lock is taken. Raises CannotAdopt, naming the blocking sessions,
    if the lock is not obtained within TIMEOUT_SECONDS.
    """

    def attempt(milliseconds: int) -> None:
        with transaction.atomic(using=using), connections[using].cursor() as cursor:
            before(cursor)
            cursor.execute(f"SET LOCAL lock_timeout = {milliseconds}")
            cursor.execute(f"LOCK TABLE {table} IN ACCESS EXCLUSIVE MODE")
            step(cursor)

    retry_locking(attempt, connections[using], say=say)


def retry_locking[T](attempt: Callable[[int], T], connection: Any, *, say: Say) -> T:
    """Call `attempt` with a lock timeout in milliseconds, and retry it after each lock timeout or deadlock.

    After TIMEOUT_SECONDS, raises CannotAdopt with the blocking sessions.
    """
    started, reported = time.monotonic(), False
    while True:
        try:
            return attempt(LOCK_MILLISECONDS if time.monotonic() - started < GAP_SECONDS else LONG_LOCK_MILLISECONDS)
        except (OperationalError, *LOCK_ERRORS) as error:
            if not is_lock_failure(error):
                raise
        now = holders(connection)
        if time.monotonic() - started > TIMEOUT_SECONDS:
            raise CannotAdopt(
                f"The table was never free within {TIMEOUT_SECONDS:.0f} s: end the transactions that lock it (now:"
                f" {now}) and run `fencewatch adopt` again to resume."
            )
        if not reported:
            say(f"waiting for a moment without long transactions on the table (now: {now})")
            reported = True
        time.sleep(0.5)


def holders(connection: Any) -> str:
    """Return the pid and role of each other session that holds a lock on the work table, as text."""
    with connection.cursor() as cursor:
        return str(cursor.execute(_HOLDERS).fetchone()[0] or "nobody")
