"""The keeper's counts of the team's finished jobs. They take the time that scans leave over, and no more."""

import math
import time

import psycopg

from fencewatch.workitems.mirror.scanning.cadence import REST_SECONDS
from fencewatch.workitems.mirror.scanning.finished import VIEW_SECONDS, Count
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table.connection import CannotWatch, Source, cause_of, is_of_rows
from fencewatch.workitems.mirror.table.server import Server
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.mirror.table.walk import Extent, Place

EVERY_SECONDS = 20  # from the start of one count to that of the next, at least
AFTER_FAULT_SECONDS = 15 * 60  # after a statement that the table's rows make fail, or that is too slow
FORGET_SECONDS = 3600  # how long counts skip a row that one could not read
STORING_FACTOR = 50  # the pause after a count is stored, as a multiple of the time that this took
MOST_TENANTS, MOST_BUCKETS = 1_000, 50_000  # beyond that many buckets, fewer tenants get numbers of their own


class Counting:
    """Counts the finished jobs again and again, a step at a time."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._count: Count | None = None
        self._last: tuple[str, str, int] | None = None  # the basis, files and `next_oldest_xid` of the last count
        self._skipped: set[Place] = set()
        self._due_at = self._forgotten_at = -math.inf
        self._most_tenants = MOST_TENANTS

    @property
    def is_under_way(self) -> bool:
        """True if a count has begun, and is not over."""
        return self._count is not None

    def hasten(self) -> None:
        """Let the next count begin at the next step."""
        self._due_at = -math.inf

    def step(self, mirror: Mirror, table: Table, server: Server) -> None:
        """Count for as long as the pause after a scan lasts anyway. `table` and `server` are the last scan's.

        Raises Stopped, or psycopg.Error if Fencewatch's own database fails.
        """
        if "updated_at" not in table.profile.read or (not self._count and time.monotonic() < self._due_at):
            return
        ends_at, self._source.is_in_a_hurry = time.monotonic() + REST_SECONDS, False
        try:
            if not self._count or self._count.table.profile != table.profile:
                self._count = self._begin(mirror, table, server)
            count = self._count
            count.read_part(self._source)
            # Another statement follows only if most of its own pause fits in too.
            while not count.is_over and self._source.free_at < ends_at - REST_SECONDS / 2:
                count.read_part(self._source)
            is_whole = count.is_over and Extent.of(self._source, table).files == count.extent.files
        except (psycopg.Error, CannotWatch) as error:
            self._give_up(mirror, table, error)
            return
        if len(count.buckets) > MOST_BUCKETS and len(count.tenants) > 1:
            self._count, self._most_tenants = None, len(count.tenants) // 2
            self.hasten()
        elif is_whole:
            self._store(mirror, count)
        elif count.is_over:  # the table was rewritten, so its rows have moved
            self._count = None

    def _begin(self, mirror: Mirror, table: Table, server: Server) -> Count:
        listing, tenants = mirror.listing(), mirror.counted_tenants(most=self._most_tenants)
        self._source.rest()
        count = Count(
            table=table,
            listing=listing,
            until=server.replayed_at - server.skew,
            tenants=tenants,
            extent=Extent.of(self._source, table),
        )
        basis, files, oldest_xid = self._last or ("", "", 0)
        is_same = (basis, files) == (count.basis, count.extent.files) and oldest_xid <= count.extent.oldest_xid
        if not is_same or time.monotonic() > self._forgotten_at + FORGET_SECONDS:
            self._skipped, self._forgotten_at = set(), time.monotonic()
        else:
            count.oldest_xid, count.skipped = oldest_xid, self._skipped
        self._due_at = time.monotonic() + EVERY_SECONDS
        return count

    def _store(self, mirror: Mirror, count: Count) -> None:
        self._count, began = None, time.monotonic()
        mirror.take_count(count)
        self._due_at = max(self._due_at, began + STORING_FACTOR * (time.monotonic() - began))
        self._last = (count.basis, count.extent.files, count.next_oldest_xid)
        self._skipped |= set(count.walk.skipped)

    def _give_up(self, mirror: Mirror, table: Table, error: Exception) -> None:
        """Store why a statement has failed. After a passing error, such as a lock's timeout, the count goes on."""
        cause = cause_of(error)
        if isinstance(error, psycopg.Error) and is_of_rows(error):
            self._count, self._due_at = None, time.monotonic() + AFTER_FAULT_SECONDS
            if table.is_view and isinstance(error, psycopg.errors.QueryCanceled):
                cause = f"the view takes over {VIEW_SECONDS} seconds to read. Attach the table under it"
            elif not isinstance(error, psycopg.errors.QueryCanceled):  # its message may quote a row
                cause = f"the profile fails on finished rows, with the error {type(error).__name__}"
        mirror.take_count_fault(cause)
