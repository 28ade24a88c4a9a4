"""A thread that watches a replica while people use the pages, so that no page waits for one that is away.

It also notes where the primary stood at which time. Only that tells the lag: a replica alone cannot know whether its
primary is idle or out of reach.
"""

import contextlib
import logging
import threading
import time
from dataclasses import replace

from django.db import Error, connections
from django.db.backends.base.base import BaseDatabaseWrapper as Connection

from fencewatch.workitems.cluster.replicas.positions import (
    SILENT_SECONDS,
    Position,
    Unfit,
    limited,
    query_primary,
    query_replica,
)
from fencewatch.workitems.conf.databases import DASHBOARD, REPLICA
from fencewatch.workitems.db import shards

log = logging.getLogger(__name__)

EVERY_SECONDS = 0.5
FIRST_SECONDS = 0.5  # how long pages wait for the first look
IDLE_SECONDS = 900  # without a page, after which the thread ends
KEPT = 700  # positions: more than the longest lag that can be allowed

_lock = threading.Lock()
_monitors: dict[str, "Monitor"] = {}


class Monitor(threading.Thread):
    """What this process knows about the replica of one database. `fault`: what the last look found."""

    def __init__(self, database: str) -> None:
        super().__init__(name=f"watches the replica of {database}", daemon=True)
        self.database = database
        self.fault: Unfit | None = Unfit.UNREACHABLE
        self.has_checked = threading.Event()
        self.ends_at = time.monotonic() + IDLE_SECONDS
        self._positions: tuple[Position, ...] = ()  # of the primary, the newest first

    def reached(self, lsn: int, *, now: Position) -> Position | None:
        """The primary's newest position that a replica at `lsn` has passed. None: not one that is known."""
        known = (self._earliest(now), *self._positions)
        passed = (one for one in known if one.timeline == now.timeline and one.lsn <= lsn)
        return next((replace(one, lsn=lsn) for one in passed), None)

    def _earliest(self, now: Position) -> Position:
        """While no transaction ends, the log can grow, but by nothing that a page would show."""
        for last in self._positions[:1]:
            if (last.timeline, last.snapshot) == (now.timeline, now.snapshot):
                return replace(now, lsn=last.lsn)
        return now

    def run(self) -> None:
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
            return None  # each page asks the primary itself
        self._positions = (self._earliest(original.position), *self._positions[:KEPT])
        if fault := copy.fault(original):
            replica.close()  # the address may lead to another server next time
        return fault

    def _note(self, fault: Unfit | None) -> None:
        before = self.fault if self.has_checked.is_set() else None
        if fault != before:
            log.warning("the replica of %s %s", self.database, fault or "follows its primary again")
        if before and not fault:
            # Its connections are dead, and it waits longer and longer before it makes new ones.
            connections[REPLICA + self.database].close_pool()  # type: ignore[attr-defined]
        self.fault = fault
        self.has_checked.set()


def _unpooled(alias: str) -> contextlib.closing[Connection]:
    """A connection beside the pool: a pool that is in use says nothing about its server."""
    connection = connections[alias].copy()
    connection.settings_dict["OPTIONS"].pop("pool", None)
    return contextlib.closing(connection)


def monitor_of(database: str) -> Monitor:
    """The watch over this database's replica. The first call starts it."""
    with _lock:
        monitor = _monitors.get(database)
        if monitor is None or not monitor.is_alive():
            monitor = _monitors[database] = Monitor(database)
            monitor.start()
        monitor.ends_at = time.monotonic() + IDLE_SECONDS
    monitor.has_checked.wait(FIRST_SECONDS)
    return monitor


def stop_monitors() -> None:
    """End the threads, with their connections."""
    with _lock:
        while _monitors:
            _, monitor = _monitors.popitem()
            monitor.ends_at = 0
            monitor.join()
