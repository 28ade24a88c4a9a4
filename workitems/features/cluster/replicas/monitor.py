"""A background thread that monitors a replica while the dashboard is in use, so no request waits for a dead replica.

It also records the primary's WAL position over time, which is needed to measure lag: a replica alone cannot tell an
idle primary from an unreachable one.
"""

import contextlib
import logging
import threading
import time
from dataclasses import replace

from django.db import Error, connections
from django.db.backends.base.base import BaseDatabaseWrapper as Connection

from fencewatch.workitems.conf.databases import DASHBOARD, REPLICA
from fencewatch.workitems.db.own_connections import for_thread
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.replicas.positions import (
    SILENT_SECONDS,
    Position,
    Unfit,
    limited,
    query_primary,
    query_replica,
)

log = logging.getLogger(__name__)

EVERY_SECONDS = 0.5
FIRST_SECONDS = 0.5  # how long requests wait for the first check
IDLE_SECONDS = 900  # the thread exits after this long without a request
KEPT = 700  # positions, which cover more than the largest allowed lag

_lock = threading.Lock()
_monitors: dict[str, Monitor] = {}


class Monitor(threading.Thread):
    """The monitoring thread for one shard's replica. `fault` is the problem found by the last check, if any."""

    def __init__(self, database: str) -> None:
        super().__init__(target=for_thread(self._watch), name=f"watches the replica of {database}", daemon=True)
        self.database = database
        self.fault: Unfit | None = Unfit.UNREACHABLE
        self.has_checked = threading.Event()
        self.ends_at = time.monotonic() + IDLE_SECONDS
        self._positions: tuple[Position, ...] = ()  # the primary's, newest first

    def reached(self, lsn: int, *, now: Position) -> Position | None:
        """Return the newest sampled WAL position of the primary that a replica at `lsn` has replayed, or None."""
        known = (self._earliest(now), *self._positions)
        passed = (one for one in known if one.timeline == now.timeline and one.lsn <= lsn)
        return next((replace(one, lsn=lsn) for one in passed), None)

    def _earliest(self, now: Position) -> Position:
        """Return the WAL position that a replica must reach to be as current as the primary's position `now`."""
        # If no transaction has ended since the last sample, the WAL written since changes nothing that a query sees.
        for last in self._positions[:1]:
            if (last.timeline, last.snapshot) == (now.timeline, now.snapshot):
                return replace(now, lsn=last.lsn)
        return now

    def _watch(self) -> None:
        with (
            shards.on_shard(self.database),
            _unpooled(DASHBOARD) as primary,
            _unpooled(REPLICA + self.database) as replica,
        ):
            while time.monotonic() < self.ends_at:
                self._note(self._check(primary, replica))
                time.sleep(EVERY_SECONDS)

    def _check(self, primary: Connection, replica: Connection) -> Unfit | None:
        try:
            copy = query_replica(replica)
        except Error:
            replica.close()
            return Unfit.UNREACHABLE
        try:
            with limited(primary, SILENT_SECONDS):
                original = query_primary(primary, self.database)
        except Error:
            primary.close()
            return None  # each request queries the primary itself
        self._positions = (self._earliest(original.position), *self._positions[:KEPT])
        if fault := copy.fault(original):
            replica.close()  # the DSN may resolve to another server next time
        return fault

    def _note(self, fault: Unfit | None) -> None:
        before = self.fault if self.has_checked.is_set() else None
        if fault != before:
            log.warning("the replica of %s %s", self.database, fault or "follows its primary again")
        if before and not fault:
            # The pool's connections are dead, and its backoff would delay new ones.
            connections[REPLICA + self.database].close_pool()  # type: ignore[attr-defined]
        self.fault = fault
        self.has_checked.set()


def _unpooled(alias: str) -> contextlib.closing[Connection]:
    """Return a connection outside the pool, so that a busy pool is not mistaken for an unreachable server."""
    connection = connections[alias].copy()
    connection.settings_dict["OPTIONS"].pop("pool", None)
    return contextlib.closing(connection)


def monitor_of(database: str) -> Monitor:
    """Return the monitor of this shard's replica, starting it if needed."""
    with _lock:
        monitor = _monitors.get(database)
        if monitor is None or not monitor.is_alive():
            monitor = _monitors[database] = Monitor(database)
            monitor.start()
        monitor.ends_at = time.monotonic() + IDLE_SECONDS
    monitor.has_checked.wait(FIRST_SECONDS)
    return monitor
