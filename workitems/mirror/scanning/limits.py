"""Decides which dead and retrying rows a scan lists, and counts the others by tenant and job type."""

import copy
import itertools
from array import array
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from fencewatch.workitems.mirror.scanning.stamps import Entry
from fencewatch.workitems.mirror.table.profile import DEAD
from fencewatch.workitems.states import LEGACY, RETRYING, State

# Every claimed, unknown and quarantined row is listed. Of the kinds below, rows beyond the limit are only counted.
LIMITS: Mapping[str, int] = {
    State.QUEUED.value: 1_000,
    State.FAILED_TERMINAL.value: 1_000,
    DEAD: 250_000,
    RETRYING: 250_000,
}
OF_ONE_SCAN = 10_000  # new rows of each kind, so that a flood does not delay the rows behind it
RESERVE = 0.2  # beyond a limit, as a share of it
FEW = 20  # so many rows of a job type in a tenant are listed in any case
MOST_JOB_TYPES = 500  # as in fencewatch.admit_mirrored_types
OLD_SECONDS = 7 * 24 * 3600  # a row that died this long before the table was first read is old
ALWAYS_LISTED = 0  # the group number of claimed, unknown and quarantined rows, and of rows once they are listed

type Pair = tuple[str, str]  # a tenant and a job type


class Prefixes(NamedTuple):
    """The prefixes that choose a job type, in a table without a column for it."""

    job_type: str
    of_operation: str
    of_payload_ref: str


@dataclass(frozen=True, kw_only=True)
class Listing:
    """The mirror's job types and its counts of listed rows, read before a scan to apply the limits."""

    first_read_at: float = 0.0  # in Unix seconds
    job_types: Collection[str] = ()
    prefixes: Sequence[Prefixes] = ()  # the first that matches counts
    listed: Mapping[str, Mapping[Pair, int]] = field(default_factory=dict)  # undecided dead, and retrying items
    brought_in: Collection[Pair] = ()  # their old rows are listed too


class Limited(NamedTuple):
    """A group of rows that are listed only while there is room."""

    kind: str  # DEAD or RETRYING
    pair: Pair
    is_old: bool


class Room:
    """A limit that tenants and job types share, and that none of them can use up.

    Beyond the limit, a job type in a tenant gets another row while it has fewer than are left of the reserve. So the
    first flood takes at most half of the reserve, and the next one half of the rest.
    """

    def __init__(self, limit: int, listed: Mapping[Pair, int]) -> None:
        self._limit, self._listed, self._total = limit, Counter(listed), sum(listed.values())

    def has_place(self, pair: Pair) -> bool:
        """Return whether one more row of this tenant and job type may be listed."""
        return self._total < self._limit or self._listed[pair] < max(FEW, self._limit * (1 + RESERVE) - self._total)

    def take(self, pair: Pair) -> None:
        """Count one more listed row."""
        self._listed[pair] += 1
        self._total += 1

    def copy(self) -> Room:
        """Return a copy whose counts of listed rows change independently."""
        return Room(self._limit, self._listed)


class Groups:
    """Numbers the groups of rows, for as long as scans remember rows by those numbers."""

    def __init__(self, job_types: Collection[str] = ()) -> None:
        self.by_number: dict[int, Limited] = {}
        self._numbers: dict[Limited, int] = {}
        self._job_types = {*job_types, LEGACY}

    def number(self, kind: str, tenant_id: str, job_type: str | None, *, is_old: bool) -> int:
        """Return the number of a row's group."""
        group = Limited(kind, (tenant_id, self.job_type(job_type)), is_old)
        number = self._numbers.setdefault(group, len(self._numbers) + 1)
        self.by_number[number] = group
        return number

    def job_type(self, name: str | None) -> str:
        """Return the job type under which a row is counted. A column may have any number of names."""
        if name and len(self._job_types) < MOST_JOB_TYPES:
            self._job_types.add(name)
        return name if name and name in self._job_types else LEGACY


class Admission:
    """Applies the limits during one scan: admits a new row to the mirror if there is room, and otherwise counts it."""

    def __init__(self, listing: Listing, limits: Mapping[str, int], groups: Groups) -> None:
        self.groups, self._brought_in = groups, listing.brought_in
        self._of_mirror = {kind: Room(limits[kind], listing.listed.get(kind, {})) for kind in (DEAD, RETRYING)}
        self._of_scan = {kind: Room(OF_ONE_SCAN, {}) for kind in (DEAD, RETRYING)}
        self._counts = Counter[int]()  # of the rows that are left out, by group number
        self._oldest: dict[int, int] = {}
        self._rows = array("q")  # the version and the group number of each row that is left out

    def admits(self, number: int) -> bool:
        """Return whether one more row of a group may be listed in this scan."""
        if number == ALWAYS_LISTED:
            return True
        group = self.groups.by_number[number]
        return self._has_place(group) and self._of_scan[group.kind].has_place(group.pair)

    def admit(self, entry: Entry) -> bool:
        """Give a row a place and return True, or else count it."""
        if self._take_place(entry[1]):
            return True
        self.leave_out([entry])
        return False

    def would_admit(self, entries: Iterable[Entry]) -> list[bool]:
        """Do a dry run of `admit`: return for each row, in order, whether the limits would let it be listed."""
        trial = copy.copy(self)
        trial._of_mirror = {kind: room.copy() for kind, room in self._of_mirror.items()}
        trial._of_scan = {kind: room.copy() for kind, room in self._of_scan.items()}
        return [trial._take_place(number) for _, number, _ in entries]

    def leave_out(self, entries: Collection[Entry]) -> None:
        """Count rows that are not listed."""
        self._counts.update(number for _, number, _ in entries)
        for version, number, at in entries:
            self._rows.extend((version, number))
            if 0 < at < self._oldest.get(number, at + 1):
                self._oldest[number] = at

    def take_back(self, versions: Collection[int]) -> None:
        """Stop counting the rows with these versions, which were listed after all. Call it once, after the scan.

        A read by key stores all rows with that key, also one that the limits have refused.
        """
        rows = itertools.batched(self._rows if versions else (), 2)
        self._counts.subtract(number for version, number in rows if version in versions)
        self._rows = array("q")

    @property
    def left_out(self) -> list[tuple[Limited, int, int | None]]:
        """The groups that have rows which are not listed, each with their number and their oldest `updated_at`.

        Rows that were brought in are no longer old.
        """
        found = [(self.groups.by_number[n], rows, self._oldest.get(n)) for n, rows in self._counts.items() if rows > 0]
        return [(group._replace(is_old=self._stays_out(group)), rows, at) for group, rows, at in found]

    @property
    def has_met_retrying(self) -> bool:
        """True if this scan, or an earlier one on whose findings it relies, has met a retrying row."""
        return any(group.kind == RETRYING for group in self.groups.by_number.values())

    @property
    def has_postponed_dead(self) -> bool:
        """True if dead rows were left to the next scan, although the mirror has room for them."""
        return any(group.kind == DEAD and self._has_place(group) for group, _, _ in self.left_out)

    def _take_place(self, number: int) -> bool:
        if not self.admits(number):
            return False
        if group := self.groups.by_number.get(number):
            self._of_mirror[group.kind].take(group.pair)
            self._of_scan[group.kind].take(group.pair)
        return True

    def _has_place(self, group: Limited) -> bool:
        return not self._stays_out(group) and self._of_mirror[group.kind].has_place(group.pair)

    def _stays_out(self, group: Limited) -> bool:
        return group.is_old and group.pair not in self._brought_in
