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
    ask_primary,
    ask_replica,
    limited,
)
from fencewatch.workitems.conf.databases import REPLICA
from fencewatch.workitems.db import shards

log = logging.getLogger(__name__)

EVERY_SECONDS = 0.5
FIRST_SECONDS = 0.5  # how long pages wait for the first look
IDLE_SECONDS = 900  # without a page, after which the thread ends
KEPT = 700  # positions: more than the longest lag that can be allowed

_lock = threading.Lock()
_watches: dict[str, "Watch"] = {}


class Watch(threading.Thread):
    """What this process knows about the replica of one database. `fault`: what the last look found."""

    def __init__(self, database: str) -> None:
        super().__init__(name=f"watches the replica of {database}", daemon=True)
        self.database = database
        self.fault: Unfit | None = Unfit.AWAY
        self.has_looked = threading.Event()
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
        with shards.on_shard(self.database), _own("default") as primary, _own(REPLICA + self.database) as replica:
            while time.monotonic() < self.ends_at:
                self._note(self._look(primary, replica))
                time.sleep(EVERY_SECONDS)

    def _look(self, primary: Connection, replica: Connection) -> Unfit | None:
        try:
            copy = ask_replica(replica)
        except Error:
            replica.close()
            return Unfit.AWAY
        try:
            with limited(primary, SILENT_SECONDS):
                original = ask_primary(primary, self.database)
        except Error:
            primary.close()
            return None  # each page asks the primary itself
        self._positions = (self._earliest(original.position), *self._positions[:KEPT])
        if fault := copy.fault(original):
            replica.close()  # the address may lead to another server next time
        return fault

    def _note(self, fault: Unfit | None) -> None:
        before = self.fault if self.has_looked.is_set() else None
        if fault != before:
            log.warning("the replica of %s %s", self.database, fault or "follows its primary again")
        if before and not fault:
            # Its connections are dead, and it waits longer and longer before it makes new ones.
            connections[REPLICA + self.database].close_pool()  # type: ignore[attr-defined]
        self.fault = fault
        self.has_looked.set()


def _own(alias: str) -> contextlib.closing[Connection]:
    """A connection beside the pool: a pool that is in use says nothing about its server."""
    connection = connections[alias].copy()
    connection.settings_dict["OPTIONS"].pop("pool", None)
    return contextlib.closing(connection)


def watch_of(database: str) -> Watch:
    """The watch over this database's replica. The first call starts it."""
    with _lock:
        watch = _watches.get(database)
        if watch is None or not watch.is_alive():
            watch = _watches[database] = Watch(database)
            watch.start()
        watch.ends_at = time.monotonic() + IDLE_SECONDS
    watch.has_looked.wait(FIRST_SECONDS)
    return watch


def end_watches() -> None:
    """End the threads, with their connections."""
    with _lock:
        while _watches:
            _, watch = _watches.popitem()
            watch.ends_at = 0
            watch.join()
