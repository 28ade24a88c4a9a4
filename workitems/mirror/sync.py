"""The loop that keeps the mirror current: it scans the team's table, and reads the rows that differ by their keys."""

import contextlib
import itertools
import logging
import random
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

import django.db
import psycopg

from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.mirror.counting import Counting
from fencewatch.workitems.mirror.profiles.mistakes import BadProfile, UnfitSchema, check_profile
from fencewatch.workitems.mirror.scanning.cadence import REST_SECONDS, Cadence
from fencewatch.workitems.mirror.scanning.limits import LIMITS
from fencewatch.workitems.mirror.scanning.reader import KEYS_AT_ONCE, MANY, Reader
from fencewatch.workitems.mirror.scanning.scan import RANKS, Group, Scan
from fencewatch.workitems.mirror.store.conversion import failing_since
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table import row_errors
from fencewatch.workitems.mirror.table.connection import CannotWatch, Source, Stopped, cause_of, is_of_rows
from fencewatch.workitems.mirror.table.database_name import name_of
from fencewatch.workitems.mirror.table.hidden_rows import Search
from fencewatch.workitems.mirror.table.profile import DEAD, PARKED, Profile
from fencewatch.workitems.mirror.table.rows import Item, Key, Row, by_keys, look_up
from fencewatch.workitems.mirror.table.server import Server, identify
from fencewatch.workitems.mirror.table.table import UNKNOWN_SCHEMA, Table, inspect
from fencewatch.workitems.mirror.writing.access_check import KeeperCheck
from fencewatch.workitems.states import RETRYING, State

log = logging.getLogger(__name__)

WAKE_TRIES = 3  # connection attempts to a server that may be asleep, before a failure counts as an error
# The number of initial scans with shorter pauses. The first reads each stuck row in full, which may take minutes. The
# second catches up on what changed meanwhile.
HURRIED_SCANS = 2
# Limits on looking up the queued and failed items that a scan has not listed. Items that have needed an operator
# (MOST_KEPT) take turns. The others (MOST_PASSING) are looked up once, because somebody may be looking at one.
MOST_KEPT, MOST_PASSING = 2_000, 200
# A job that a redrive has moved out of the table stays queued for this long, so that a batch sees it fail again.
MOVED_SECONDS = 60
AWAKE_SECONDS = 60  # how long after a scan a count may keep the team's server from sleeping
OFF_CLOCK_SECONDS = 25 * 60  # most time zones are at least half an hour apart


class Sync:
    """Scans the team's table again and again, and survives an outage of either database. Several may run at once."""

    def __init__(self, source: Source, *, say: Callable[[str], None], limits: Mapping[str, int] = LIMITS) -> None:
        self._source, self._say = source, say
        self._reader = Reader(source, limits=limits)
        self._search = Search(source)
        self.counting = Counting(source)
        self._scanned: tuple[Table, Server, float] | None = None  # of the last scan, with its end; None if it failed
        self._cadence = Cadence(options.SCAN_EVERY_SECONDS)
        self._may_sleep = False  # the team's server may have gone to sleep since the last scan
        self._check = KeeperCheck(source.address, say=say)
        self._error = self._read_only = ""
        self._scans = 0  # counts failed scans too, so that a server in trouble gets the full pauses
        self._taken = self._analyzed_at = 0  # rows stored so far, and at the last ANALYZE
        self._newest = self._newest_seen_at = 0.0  # the latest updated_at of any scan, and when the last scan began
        self._is_behind = False
        self._has_seen_failure = False
        self._moved_at: dict[int, float] = {}  # when a scan first missed a moved job's row, by item id

    def run(
        self,
        opened: Callable[[], contextlib.AbstractContextManager[Mirror]] = Mirror.connected,
        *,
        is_due: Callable[[], bool] = lambda: True,
    ) -> None:
        """Scan whenever `is_due`, until the source is told to end. `opened` connects to Fencewatch's database."""
        with contextlib.suppress(Stopped), contextlib.closing(self._source):
            while True:
                try:
                    with opened() as mirror:
                        while True:
                            rested = 0.0
                            if is_due():
                                rested = self.poll_if_due(mirror)
                            else:
                                self._source.close()
                            self._source.rest(seconds=REST_SECONDS - rested)
                except (psycopg.Error, django.db.Error) as error:  # the pages say that their data is old
                    log.error("the mirror could not be written", exc_info=error)
                    self._source.rest(seconds=REST_SECONDS)

    def poll_if_due(self, mirror: Mirror) -> float:
        """Scan if the interval is over, or an action's outcome is awaited. Then count finished jobs for one step.

        Otherwise leave the team's server alone. Return the seconds of that step, which are part of the pause.
        """
        if self._cadence.is_due or mirror.call("SELECT fencewatch.is_scan_awaited()") == [(True,)]:
            self.poll(mirror)
        elif not (self.counting.is_under_way and self._scanned and time.monotonic() < self._scanned[2] + AWAKE_SECONDS):
            self._source.close()
            self._may_sleep = True
            return 0.0
        began = time.monotonic()
        self.count_finished(mirror)
        return time.monotonic() - began

    def count_finished(self, mirror: Mirror) -> None:
        """Count finished jobs for one step, unless the last scan has failed, or has left dead rows to the next."""
        if self._scanned and abilities().remember and not self._reader.admission.has_postponed_dead:
            self.counting.step(mirror, *self._scanned[:2])

    def poll(self, mirror: Mirror) -> None:
        """Scan the table once, and store the result or the error. Raises psycopg.Error if storing the error fails."""
        self._source.before_statement, self._scanned = partial(self._check.run_if_due, mirror), None
        try:
            self._scan(mirror)
        except (psycopg.Error, CannotWatch) as raised:
            error = self._with_key(raised, mirror)
            # Bad rows do not stop actions, which read only their own row.
            is_of_row = isinstance(raised, psycopg.DataError)
            mirror.take_fault(cause_of(error), stops_actions=isinstance(error, CannotWatch) and not is_of_row)
            if cause_of(error) != self._error:
                self._error = cause_of(error)
                self._say(f"The table cannot be read: {self._error}. Trying again.")
            self._check.run_if_due(mirror)
        else:
            if self._error:
                self._say("The table can be read again.")
                self._check.run(mirror)
            self._error = ""
        finally:
            self._source.before_statement = None
        self._cadence.note_scan(has_failed=bool(self._error or self._check.fault))

    def _wake(self) -> None:
        """Give a server that has slept the time to start."""
        self._may_sleep = False
        for _ in range(WAKE_TRIES):
            with contextlib.suppress(psycopg.OperationalError):
                self._source.read("SELECT 1")
                return
            self._source.rest(seconds=REST_SECONDS)

    def _with_key(self, error: Exception, mirror: Mirror) -> Exception:
        """Return the mistakes of a profile that no longer fits its table, or else `error`."""
        if isinstance(error, psycopg.ProgrammingError | psycopg.DataError):
            with contextlib.suppress(psycopg.Error, CannotWatch):
                try:
                    if isinstance(profile := mirror.description(), Profile):
                        check_profile(self._source, profile, acts=False)
                except BadProfile as found:
                    start = f"{UNKNOWN_SCHEMA}, and the" if isinstance(found, UnfitSchema) else "the"
                    return CannotWatch(f"{start} profile's {' '.join(map(str, found.mistakes))}")
        return error

    def _scan(self, mirror: Mirror) -> None:
        mirror.call("SELECT fencewatch.take_scanner(%s, %s::int)", name_of(self._source.address), self._cadence.seconds)
        if self._may_sleep and not self._error:
            self._wake()
        unmet = mirror.versions()
        self._scans += 1
        self._source.is_in_a_hurry = (
            self._scans <= HURRIED_SCANS or not unmet or self._reader.admission.has_postponed_dead
        )
        table = inspect(self._source, mirror.description())
        server = identify(self._source, table, our_clock=mirror.clock)
        mirror.take_server(server)
        scan = Scan(table=table, listing=mirror.listing(), mirrored=unmet, find_items=mirror.find_items)
        shown_at = 0.0
        for listed in self._reader.read(scan):
            for keys in itertools.batched(listed.without(unmet), KEYS_AT_ONCE):
                self._take(mirror, table, server, keys)
            unmet.difference_update(listed.versions, listed.passed)
            if not scan.known and scan.tracked > 2 * MANY and not table.is_view:
                self._source.is_in_a_hurry = True  # hurry only this scan: later ones pass over these rows
            if time.monotonic() - shown_at > REST_SECONDS:
                mirror.take_scan(scan, server, began_at=server.read_at, is_complete=False)
                shown_at = time.monotonic()
        doubts = ["hidden_rows"] if self._search.step(table, pages=scan.pages) else []
        self._source.rest()
        end = identify(self._source, table, our_clock=mirror.clock)
        mirror.close_tombstones(unmet, unseen=self._unseen_states(scan))
        self._follow(mirror, scan, end, mirror.missed(unmet, since=server.replayed_at, until=end.replayed_at))
        if due := {key for item in mirror.to_relabel(most=KEYS_AT_ONCE) if (key := item.key_in(table))}:
            self._take(mirror, table, end, due, searches=True)  # or a reason that an action has found would end
        self._count_left_out(mirror, scan)
        if self._is_off_clock(scan, began_at=server.replayed_at, end=end):
            doubts.append("off_clock")
        self._has_seen_failure |= any(group.state == DEAD for group in scan.counts)
        if (library := table.profile.library) and library.may_keep_failures and not self._has_seen_failure:
            doubts.append("unseen")
        mirror.take_scan(scan, end, began_at=server.read_at, is_complete=True, doubts=doubts)
        mirror.end_listing(has_postponed=self._reader.admission.has_postponed_dead)
        self._scanned = (table, end, time.monotonic())
        if table.read_only != self._read_only:
            self._read_only = table.read_only
            self._check.run(mirror)

    def _unseen_states(self, scan: Scan) -> set[str]:
        """Return the states in which rows may exist that the scan has not listed."""
        if self._reader.unreadable.rows:
            return set(PARKED)
        return scan.cut | {group.kind for group, _, _ in self._reader.admission.left_out}

    def _count_left_out(self, mirror: Mirror, scan: Scan) -> None:
        """Add the dead and retrying rows that are not listed, and the unreadable ones, to the scan's counts."""
        for (kind, (tenant_id, job_type), is_old), rows, oldest in self._reader.admission.left_out:
            scan.count(Group(tenant_id, kind, "old" if is_old else "unlisted", job_type), rows, oldest)
            if kind != DEAD:
                scan.cut.add(State.QUEUED)
        for tenant_id, job_type, rows in mirror.take_unreadable(scan.table, self._reader.unreadable.rows):
            scan.count(Group(tenant_id, "", "unreadable", job_type), rows, None)

    def _is_off_clock(self, scan: Scan, *, began_at: float, end: Server) -> bool:
        """Return whether times without a zone seem to be in another zone than the one in which they are read.

        A timestamp that is later than any that earlier scans saw must have been written since the last scan began.
        """
        if not scan.table.without_zone(scan.table.profile.read.get("updated_at", "")):
            return False
        if scan.newest > self._newest:
            self._is_behind = scan.newest + end.skew < self._newest_seen_at - OFF_CLOCK_SECONDS
        self._newest, self._newest_seen_at = max(self._newest, scan.newest), began_at
        return self._is_behind or OFF_CLOCK_SECONDS < scan.newest + end.skew - end.read_at < 27 * 3600

    def _follow(self, mirror: Mirror, scan: Scan, server: Server, missed: list[Item]) -> None:
        """Look up the items that the scan has not seen, and the claims that may have been renewed since it saw them.

        A row that the scan has not seen has succeeded, has vanished, is beyond the limit of its state, or has moved to
        a part of the table that was scanned already.
        """
        unreadable = self._reader.unreadable.keys
        missed = [item for item in missed if item.key_in(scan.table) not in unreadable]
        if scan.table.profile.removes("requeue"):
            now, moved = time.monotonic(), (item.item_id for item in missed if item.row_state == "queued")
            self._moved_at = {one: self._moved_at.get(one, now) for one in moved}
            recent = {one for one, at in self._moved_at.items() if now - at < MOVED_SECONDS}
            missed = [item for item in missed if item.item_id not in recent]
        random.shuffle(missed)
        limited = [item for item in missed if item.row_state in RANKS]
        kept = sorted((item for item in limited if item.is_kept), key=lambda item: item.row_state != "queued")
        passing = [item for item in limited if not item.is_kept]
        # A missed queued item may be retrying. Dropping it unread would lower the total and lose its first failure.
        has_retrying = scan.listing.listed.get(RETRYING) or self._reader.admission.has_met_retrying
        most = len(passing) if has_retrying else MOST_PASSING
        expected: defaultdict[Key | None, list[Item]] = defaultdict(list)
        for item in (
            *(one for one in missed if one.row_state not in RANKS),
            *kept[:MOST_KEPT],
            *passing[:most],
        ):
            expected[item.key_in(scan.table)].append(item)
        unlisted, versions = passing[most:], set()
        for keys in itertools.batched(expected, KEYS_AT_ONCE):
            items = [item for key in keys for item in expected[key]]
            rows = self._take(mirror, scan.table, server, [key for key in keys if key], items)
            versions |= {row.version for row in rows}
            ranked = [row for row in rows if row.state in scan.cut and failing_since(scan.table, row) is None]
            beyond = {(row.tenant_id, row.operation_id) for row in ranked if not row.is_shared}
            unlisted += [item for item in items if (item.tenant_id, item.operation_id) in beyond and not item.is_kept]
        self._reader.admission.take_back(versions)
        mirror.drop_passed(unlisted)

    def _take(
        self,
        mirror: Mirror,
        table: Table,
        server: Server,
        keys: Collection[Key],
        expected: Collection[Item] = (),
        *,
        searches: bool = False,
    ) -> list[Row]:
        self._source.rest()
        read_at = mirror.clock()
        rows = self._look_up(table, keys, searches=searches)
        unreadable = self._reader.unreadable.keys
        expected = [item for item in expected if item.key_in(table) not in unreadable]
        mirror.take_rows(table, rows, expected=expected, read_at=read_at, skew=server.skew)
        self._taken += len(rows)
        if self._taken > 2 * self._analyzed_at + 100:
            self._analyzed_at = self._taken
            mirror.call("SELECT fencewatch.analyze_mirror()")
        return rows

    def _look_up(self, table: Table, keys: Collection[Key], *, searches: bool) -> list[Row]:
        """Read rows. If that fails, read fewer at once, and set aside each row that fails alone."""
        unreadable = self._reader.unreadable
        skipped = unreadable.keys
        keys = [key for key in keys if key not in skipped]

        def read(rows: Sequence[row_errors.Place]) -> list[Row]:
            return look_up(self._source, table, {tuple(row.key) for row in rows}, searches=searches)

        try:
            return look_up(self._source, table, keys, searches=searches)
        except psycopg.Error as error:
            is_slow = isinstance(error, psycopg.errors.QueryCanceled)
            if not is_of_rows(error) or (is_slow and table.is_view):
                raise
        found = unreadable.set_aside(table, row_errors.places(self._source, table, *by_keys(table, keys)), read)
        return list({(row.tenant_id, row.item_operation, *row.key): row for row in found}.values())  # keys may repeat
