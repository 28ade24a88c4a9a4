"""The WAL positions of a primary and its replica, and the reasons why the dashboard may not read from a replica."""

import contextlib
import datetime
import enum
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper as Connection

from fencewatch.workitems.conf.databases import REPLICA
from fencewatch.workitems.db.interrupting import interrupt
from fencewatch.workitems.db.own_connections import handler

SILENT_SECONDS = 2.0  # the timeout for a query that normally takes a millisecond

# The time is taken first, then the snapshot, then the LSN. So a replica at this LSN has everything in the snapshot.
_OF_PRIMARY = """
SELECT fencewatch.origin(), fencewatch.rights_hash(%s), fencewatch.timeline(),
       (pg_current_wal_flush_lsn() - '0/0')::bigint, pg_current_snapshot()::text, transaction_timestamp(),
       fencewatch.suspension() IS NOT NULL
"""
# Only privileged roles can see which timeline a replica receives. Its control file shows it after the next restart
# point.
_OF_REPLICA = """
SELECT fencewatch.origin(), fencewatch.rights_hash(%s),
       greatest(c.timeline_id, r.min_recovery_end_timeline) + (fencewatch.epoch_base() >> 32),
       (pg_last_wal_replay_lsn() - '0/0')::bigint, pg_is_in_recovery(), EXISTS (SELECT FROM pg_stat_wal_receiver)
  FROM pg_control_checkpoint() c, pg_control_recovery() r
"""


class Unfit(enum.StrEnum):
    """A reason for not serving a request from the replica. Each value completes the sentence "The replica …"."""

    UNREACHABLE = "does not answer"
    FOREIGN = "is a copy of another database"
    PROMOTED = "is not a standby"
    CUT_OFF = "has no connection to the primary"
    OTHER_TIMELINE = "has not followed the last failover"
    SUSPENDED = "is not read while the database is suspended"
    BEHIND = "is behind"
    FAILED = "could not finish this page"
    LACKS_PERMISSIONS = "does not have the newest permissions or tenants yet"
    LACKS_ACTION = "may not have your last action yet"
    LACKS_PAGE = "does not have this page"


@dataclass(frozen=True, kw_only=True)
class Position:
    """A WAL position of a primary. A replica that reaches it has all commits in `snapshot`, taken at time `at`."""

    database: str
    timeline: int
    lsn: int
    snapshot: str  # from the primary, because a replica's snapshot omits the open transactions
    at: datetime.datetime


@dataclass(frozen=True, kw_only=True)
class Primary:
    """A primary server's identity and WAL position, with a hash of one user's permissions to compare with a replica."""

    origin: str
    rights: bytes
    position: Position
    is_suspended: bool = False


@dataclass(frozen=True)
class Replica:
    """A replica's identity and replication state, with a hash of one user's permissions to compare with the primary."""

    origin: str
    rights: bytes
    timeline: int
    lsn: int
    is_standby: bool
    receives: bool

    def fault(self, primary: Primary) -> Unfit | None:
        """Return why this replica does not follow `primary`, or None if it does and their positions are comparable."""
        if self.origin != primary.origin:
            return Unfit.FOREIGN
        if not self.is_standby:
            return Unfit.PROMOTED
        if self.timeline != primary.position.timeline:
            return Unfit.OTHER_TIMELINE
        return None if self.receives else Unfit.CUT_OFF


def with_replica() -> list[str]:
    """Return the names of the shards that have a replica."""
    return [alias.removeprefix(REPLICA) for alias in handler().settings if alias.startswith(REPLICA)]


def query_primary(connection: Connection, database: str, *, user_id: int = 0) -> Primary:
    """Return a primary's identity, WAL position and hash of a user's permissions. Call it outside a transaction."""
    origin, rights, timeline, lsn, snapshot, at, is_suspended = _row(connection, _OF_PRIMARY, user_id)
    position = Position(database=database, timeline=timeline, lsn=lsn, snapshot=snapshot, at=at)
    return Primary(origin=origin, rights=rights, position=position, is_suspended=is_suspended)


def query_replica(connection: Connection, *, user_id: int = 0) -> Replica:
    """Return the replica's identity and replay position. Later queries on it see data at least that recent."""
    with limited(connection, SILENT_SECONDS):
        return Replica(*_row(connection, _OF_REPLICA, user_id))


def _row(connection: Connection, sql: str, user_id: int) -> Any:
    with connection.cursor() as cursor:
        cursor.execute(sql, [user_id])
        return cursor.fetchone()


@contextlib.contextmanager
def limited(connection: Connection, seconds: float, *, or_until: Callable[[], bool] = bool) -> Iterator[None]:
    """Limit a `with` block: shut down the socket of `connection` after `seconds`, or once `or_until()` is true.

    The timeout is enforced by the client because a hung server ignores statement_timeout.
    """
    done, until = threading.Event(), time.monotonic() + seconds

    def guard() -> None:
        while not done.wait(0.1):
            if (time.monotonic() > until or or_until()) and (session := connection.connection):
                interrupt(session)

    thread = threading.Thread(target=guard, name="limits a connection", daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()  # before a pool hands the connection to another thread
