"""How current and complete the dashboard's mirror of a team's table is: its age, and the rows that it omits."""

import datetime
import json
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.statements import fetch_all, fetch_row
from fencewatch.workitems.mirror.scanning.reader import NOT_LISTED
from fencewatch.workitems.mirror.table.profile import DEAD, LATE_WRITES
from fencewatch.workitems.mirror.table.table import UNKNOWN_SCHEMA
from fencewatch.workitems.queries.overview.overview import Overview, Tile
from fencewatch.workitems.queries.status.unseen import OF_ATTACHMENT, Unseen
from fencewatch.workitems.states import RETRYING, State
from fencewatch.workitems.text.access_faults import Fault

STALE_SECONDS = 120  # beyond the interval between scans, as in fencewatch.mirror_troubles
SLOW_SECONDS = 15  # the threshold for suggesting the index after a slow scan, and for reporting replica lag
MAX_COUNTS = 20  # in the banner; doubts come from all counts
MAX_ALARMS = 1_000  # as in fencewatch.alarm_counts
ALARMS = ("already_happened", "vanished", "contradicted")
NAMED_TYPES = 3  # job types in one line of the banner
OLD, WRITTEN_OFF = "old", "written_off"  # the `flaw` of dead rows from long before the first scan
UNLISTED = "unlisted"  # the `flaw` of rows that exceed the listing limit of their state
DOUBTS = {
    "unreadable": "The table cannot be read",
    "cannot_act": "Actions fail",
    "first_scan": "The first scan is under way",
    "stale": "The data is old",
    "row_security": "Row security may hide rows of the table",
    "odd_rows": "Some rows are left out, or no worker will claim them",
    "hidden_rows": "The profile hides rows that have not ended",
    "dead_rows": "Some dead rows are only counted",
    "retrying_rows": "Some retrying rows are only counted",
    "unreadable_rows": "Some rows cannot be read",
    "maybe_dead": "Some failed rows may have acted",
    "overdue": "Some queued rows are still unclaimed",
    "held_back": "Some queued rows are due, but their queue holds them back",
    "off_clock": "The table's times seem to be in another time zone",
    "lag_unknown": "The replica does not tell how far behind it is",
    "already_happened": "Rows are run again although their effects were found",
    "vanished": "Unresolved rows have vanished",
    "contradicted": "Rows were written after a decision",
    "unseen": "The table holds only a part of the queue",
}
# What to do about each doubt. Doubts about the scans themselves are health problems, which have their own advice.
NEXT_STEPS = {
    "row_security": "The dashboard shows only what Fencewatch's role may read.",
    "odd_rows": "The top of each dashboard page counts them.",
    "hidden_rows": "Let read.unfinished be true for each row that is neither succeeded nor failed_terminal.",
    "dead_rows": "The dashboard's page /unlisted/ counts them by job type. Bring old ones in there, or write them off.",
    "retrying_rows": "The dashboard's page /unlisted/ counts them by job type.",
    "unreadable_rows": "The dashboard's page /unlisted/ lists them. Correct or delete them in your table.",
    "held_back": "Look for a lock or a key that another job has, a paused queue, or a job that they depend on.",
    "maybe_dead": "A mapping takes them as final. Use --profile, and let read.state call them 'dead'.",
    "overdue": "Check that your workers run. If the rows are not due, say so in a profile's read.claimable.",
    "off_clock": "Leases may be judged wrongly. Name the zone with --time-zone.",
    "lag_unknown": "Its data may be old. Use the primary's URL.",
    **dict.fromkeys(ALARMS, "Look into them, and acknowledge them on the dashboard's page /alarms/."),
}
_DOUBT_OF_FLAW = {
    **dict.fromkeys((*NOT_LISTED, "no_attempts"), "odd_rows"),
    "maybe_dead": "maybe_dead",
    "overdue": "overdue",
    "held_back": "held_back",
    "unreadable": "unreadable_rows",
    OLD: "dead_rows",
}
_DOUBT_OF_UNLISTED = {DEAD: "dead_rows", RETRYING: "retrying_rows"}
_STATUS = """
SELECT table_name, absent, hides_rows, has_index, index_statement, share, is_complete, fault, lag_seconds,
       took_seconds, scanned_at, coalesce(date_part('epoch', clock_timestamp() - scanned_at), 0), read_only,
       coalesce(names -> 'columns' ->> 'job_type', '') <> '', names ? 'key', coalesce(names ->> 'late_writes', ''),
       ARRAY(SELECT jsonb_object_keys(names -> 'write')), doubts, database_name, interval_seconds,
       names -> 'columns' ? 'due_at', has_more_job_types IS TRUE,
       names ? 'library' AND NOT names -> 'columns' ? 'invalid_payload' AND names #>> '{columns,state}' !~ 'quarantined',
       names ? 'library' AND names -> 'columns' ? 'job_type' AND has_more_job_types IS NOT TRUE,
       names -> 'columns' ? 'payload', ({unseen}),
       (SELECT ARRAY[code, detail, process] FROM fencewatch.access_fault()),
       (SELECT json_object_agg(kind, items ORDER BY kind)::text FROM fencewatch.alarm_counts())
  FROM fencewatch.attachment
""".replace("{unseen}", OF_ATTACHMENT)
# Row security hides other users' tenants. Unmapped states sort last, since there may be a hundred of them.
_COUNTS = """
SELECT state, flaw, sum(items)::bigint, min(oldest_at),
       json_object_agg(job_type, items ORDER BY items DESC, job_type) FILTER (WHERE job_type IS NOT NULL)::text
  FROM (SELECT state, flaw, job_type, sum(items) AS items, min(oldest_at) AS oldest_at
          FROM (SELECT state, flaw, job_type, items, oldest_at FROM fencewatch.mirror_count WHERE flaw <> 'old'
                 UNION ALL
                SELECT 'dead', n.flaw, o.job_type, n.items, o.oldest_at
                  FROM fencewatch.counted_old_rows() o,
                       LATERAL (VALUES ('old', o.undecided),
                                       (CASE WHEN o.is_brought_in THEN 'unlisted' ELSE 'written_off' END,
                                        o.items - o.undecided)) n (flaw, items)
                 WHERE n.items > 0) c
         GROUP BY state, flaw, job_type) t
 GROUP BY state, flaw ORDER BY flaw = 'unmapped', flaw, 3 DESC, state
"""


@dataclass(frozen=True)
class Count:
    """A number of rows of the mirrored table that have the same state and the same `flaw`."""

    state: str
    flaw: str  # how the rows are malformed, or UNLISTED if they exceed the number that the dashboard lists
    items: int
    oldest_at: datetime.datetime | None
    by_type: Mapping[str, int] = field(default_factory=dict)  # largest first; empty if scans do not count them so

    @property
    def named_types(self) -> list[tuple[str, int]]:
        """The job types with most of these rows, with their numbers."""
        return list(self.by_type.items())[:NAMED_TYPES]

    @property
    def other_types(self) -> int:
        """The number of job types that `named_types` omits."""
        return max(len(self.by_type) - NAMED_TYPES, 0)

    @property
    def doubt(self) -> str | None:
        """The code, of `DOUBTS`, that these rows give rise to, if any."""
        return _DOUBT_OF_UNLISTED.get(self.state) if self.flaw == UNLISTED else _DOUBT_OF_FLAW.get(self.flaw)


@dataclass(frozen=True)
class Status:
    """The status of the latest scan of the mirrored table, for the current user. `at` is None before the first scan."""

    table: str
    absent: Sequence[str]
    hides_rows: bool
    has_index: bool
    index: str
    share: float | None
    is_complete: bool
    fault: str
    lag_seconds: float
    took_seconds: float
    at: datetime.datetime | None
    age_seconds: float
    read_only: str  # why no action can be sent to the table; empty if it can
    has_type_column: bool  # a column names each row's job type, so prefixes do not count
    has_profile: bool  # False under a mapping
    late_writes: str  # what the profile declares of an old worker's writes; empty under a mapping
    writes: Sequence[str]  # the keys of the profile's `[write]`
    scan_doubts: Sequence[str]  # the codes, of `DOUBTS`, that the scan itself has stored
    database: str  # as mirror/table/database_name.py names it; empty until a scan has begun
    interval_seconds: int  # between two scans
    has_due_times: bool  # the profile says when a queued row is due
    has_more_job_types: bool  # the table has named more job types than the mirror takes
    lacks_quarantine: bool  # a library's profile reads no row as quarantined
    lacks_untyped_jobs: bool  # a library's profile gives each row a job type
    has_payloads: bool  # the profile says where a row's payload is
    unseen: Unseen
    access_fault: Fault | None  # why actions fail, although they should work
    alarms: Mapping[str, int]  # the open ones, by kind
    counts: Sequence[Count]

    @property
    def fence_is_version(self) -> bool:
        """True if an item's fence is Fencewatch's own count of its changes, and not a value from the team's table."""
        return self.has_profile

    @property
    def shown_counts(self) -> Sequence[Count]:
        """The counts that the banner has room for."""
        return [count for count in self.counts[:MAX_COUNTS] if count.flaw != WRITTEN_OFF]

    @property
    def unlisted(self) -> dict[str, int]:
        """The number of rows that are only counted, by their state. Retrying ones are among the queued ones."""
        found = Counter[str]()
        for count in self.counts:
            if count.flaw in (UNLISTED, OLD, WRITTEN_OFF) and count.state != RETRYING:
                found[count.state] += count.items
        return dict(found)

    @property
    def unreadable(self) -> int:
        """The number of rows that cannot be read."""
        return sum(count.items for count in self.counts if count.flaw == "unreadable")

    @property
    def written_off(self) -> int:
        """The number of old dead rows that operators have written off."""
        return sum(count.items for count in self.counts if count.flaw == WRITTEN_OFF)

    @property
    def other_rows(self) -> int:
        """The number of rows in the counts that the banner omits. Their states are not understood."""
        return sum(count.items for count in self.counts[MAX_COUNTS:])

    @property
    def alarm_texts(self) -> Mapping[str, str]:
        """The number of alarms of each kind that has any, as `12` or `1,000+`."""
        return {kind: f"{min(n, MAX_ALARMS):,}{'+' if n > MAX_ALARMS else ''}" for kind, n in self.alarms.items()}

    @property
    def is_stale(self) -> bool:
        """True if the last scan failed or the next one is overdue."""
        return bool(self.fault) or self._is_overdue

    @property
    def _is_overdue(self) -> bool:
        return self.age_seconds > self.interval_seconds + STALE_SECONDS

    @property
    def is_seldom_read(self) -> bool:
        """True if scans are so far apart that the pages must not be mistaken for live data."""
        return self.interval_seconds > SLOW_SECONDS

    @property
    def lags(self) -> bool:
        """True if the mirrored replica lags by more than SLOW_SECONDS."""
        return self.lag_seconds > SLOW_SECONDS

    @property
    def is_slow(self) -> bool:
        """True if scans are slow because the mirrored table has no index on its unfinished rows."""
        return not self.has_index and self.took_seconds > SLOW_SECONDS

    @property
    def grant(self) -> str:
        """The GRANT or policy that would allow actions, or "" if they are barred for another reason, or allowed."""
        found = re.search("(GRANT|CREATE POLICY) .*", self.read_only, re.DOTALL)
        return found[0] if found else ""

    @property
    def read_only_cause(self) -> str:
        """Why no action can be sent to the table, up to its `grant`."""
        return self.read_only.removesuffix(self.grant).rstrip()

    @property
    def lacks(self) -> Mapping[str, bool]:
        """True for each usual column that the table lacks, and for `due_at`. The mirror has placeholders in them."""
        return dict.fromkeys(self.absent, True) | {"due_at": not self.has_due_times}

    @property
    def has_dead_rows(self) -> bool:
        """True if the table can have rows on which their queue has given up."""
        return self.has_profile

    @property
    def parks_rows(self) -> bool:
        """True if the table has no state for an unknown or ended item, so its row is parked as the profile says."""
        return self.has_profile

    @property
    def hides_fence(self) -> bool:
        """True if pages leave out an item's fence, because the table has none."""
        return self.fence_is_version or "fence" in self.absent

    @property
    def doubts(self) -> list[str]:
        """The codes, of `DOUBTS`, for why items that need an operator may be missing."""
        applies = {
            "unreadable": bool(self.fault),
            "cannot_act": bool(self.access_fault) and not self.fault,
            "first_scan": not self.is_complete,
            "stale": self._is_overdue or self.lags,
            "row_security": self.hides_rows,
            "unseen": bool(self.unseen.words),
        }
        found = {*self.scan_doubts, *self.alarms, *(count.doubt for count in self.counts)}
        return [code for code in DOUBTS if applies.get(code) or code in found]

    @property
    def is_uncertain(self) -> bool:
        """True if the mirror is stale or incomplete, or has alarms, so the dashboard must not say all is well."""
        return bool(self.doubts)

    @property
    def needs_a_look(self) -> bool:
        """True if there is a doubt that somebody can remove. A profile's unseen part stays for good."""
        return any(code != "unseen" for code in self.doubts)

    @property
    def stamp(self) -> str:
        """A string that changes whenever the scan status that the dashboard shows for the mirrored table changes."""
        return repr((replace(self, age_seconds=0), self.is_stale))

    def advice(self, doubt: str) -> str:
        """Return the advice to show for one of `doubts`."""
        if doubt == "cannot_act" and self.access_fault:
            return f"{self.access_fault.reason.cause} {self.access_fault.reason.next_step}"
        if doubt == "unseen":
            return f"Fencewatch cannot see {self.unseen.words}."
        return NEXT_STEPS.get(doubt, "Items may be old or missing.")

    def misses(self, state: str, job_type: str | None = None) -> bool:
        """Return whether the table may have rows in this state or condition that the mirror does not list."""
        states = (state, DEAD) if state == State.UNKNOWN else (state,)
        found = [one for one in self.counts if one.state in states and one.flaw == UNLISTED]
        return not self.is_complete or any(not (one.by_type and job_type) or job_type in one.by_type for one in found)

    def corrected(self, overview: Overview) -> Overview:
        """Return `overview` with the mirrored table's unlisted rows added, and without rates and unseen zeros."""
        unlisted = {count.state: count for count in self.counts if count.flaw == UNLISTED}
        # A count without job types is an earlier release's, and scans are listing its rows just now.
        if (dead := unlisted.pop(DEAD, None)) and dead.by_type:
            unlisted |= {DEAD: dead, State.UNKNOWN: dead}

        def tile(of: Tile) -> Tile:
            of = replace(of, capped=of.capped or not self.is_complete)
            more = unlisted.get(of.key)
            if more is None:
                return of
            oldest = min(filter(None, (of.oldest_at, more.oldest_at)), default=None)
            seconds = None if oldest is None else max(0.0, (overview.at - oldest).total_seconds())
            return replace(of, count=of.count + more.items, oldest_at=oldest, oldest_seconds=seconds, begun=None)

        causes = tuple(
            replace(one, is_cut=one.is_cut or self.misses(one.state, one.facts.name)) for one in overview.causes
        )
        tiles = tuple(one for one in map(tile, overview.tiles) if one.count or one.key not in self.unseen.states)
        return replace(overview, tiles=tiles, causes=causes, rates=None)  # no history


def status(*, using: str = DASHBOARD) -> Status:
    """Return the status of the mirrored table's latest scan. The dashboard's role needs a signed context."""
    counts = [replace(Count(*row[:4]), by_type=json.loads(row[4] or "{}")) for row in fetch_all(_COUNTS, using=using)]
    *scan, unseen, access, alarms = fetch_row(_STATUS, using=using)
    parsed = (Unseen.of(*unseen), access and Fault(*access), json.loads(alarms or "{}"), counts)
    found = Status(*scan, *parsed)  # type: ignore[call-arg]
    # If the library's schema was migrated since attaching, the stored profile's `late_writes` may no longer be true.
    return replace(found, late_writes=LATE_WRITES[0]) if found.read_only.startswith(UNKNOWN_SCHEMA) else found


def status_if_any() -> Status | None:
    """Return `status()`, or without a query None if this installation is no mirror."""
    return status() if is_mirror() else None
