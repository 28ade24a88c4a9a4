"""The summary of a period's audit entries, and reviewers' marks. Call everything here inside `operator_context`."""

import datetime
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row
from fencewatch.workitems.features.audit.entries import WHO, EntryFilters
from fencewatch.workitems.features.audit.kinds import KIND_OF, KINDS
from fencewatch.workitems.features.audit.periods import Period
from fencewatch.workitems.queries.common.scope import Scope

MARKS = {"fine": "Fine", "follow_up": "Follow up"}
MOST_MARKED = 500  # entries in one request; `fencewatch.mark_entries` refuses more
EXCEPTIONS = "exceptions"  # the `kind` that selects the entries of all kinds
_NO_COPY = "e.subject -> 'copy_of' IS NULL"  # a reviewer of all tenants has the original, so a copy is no exception


@dataclass(kw_only=True)
class Activity:
    """The entries of one person and action. `actor` is their `WHO`, which is None for commands and processes."""

    actor: int | None
    verb: str
    entries: int = 0
    kinds: Counter[str] = field(default_factory=Counter)

    @property
    def exceptions(self) -> int:
        """The number of entries that are of any kind."""
        return self.kinds.total()

    @property
    def by_kind(self) -> list[tuple[str, int]]:
        """The code and number of each kind that occurs."""
        return [(code, self.kinds[code]) for code in KINDS if self.kinds[code]]


@dataclass(frozen=True, kw_only=True)
class Summary:
    """A period's entries, counted. `by_month` has a count for each month and tenant, or None for a scope of all.

    `doubled` is the number of operations with a double effect, and `unmarked` that of the exceptions without a mark.
    """

    activities: tuple[Activity, ...]
    by_month: dict[tuple[Period, bytes | None], int]
    doubled: int
    unmarked: int

    @property
    def entries(self) -> int:
        """The number of entries in the period."""
        return sum(self.by_month.values())

    @property
    def kinds(self) -> Counter[str]:
        """The number of exceptions by kind."""
        return sum((one.kinds for one in self.activities), Counter())

    def cases(self, kind: str) -> int:
        """Count the cases of a kind. Each entry is one, but the finding and the closing of a double effect are one."""
        return self.doubled if kind == "doubles" else self.kinds[kind]


@dataclass(frozen=True, kw_only=True)
class Mark:
    """The newest mark of an entry. `entry_id` is the mark's own entry."""

    entry_id: int
    at: datetime.datetime
    actor: int
    mark: str


@dataclass(frozen=True, kw_only=True)
class ReviewFilters(EntryFilters):
    """The filters of a review's list: those of the log, a kind (or EXCEPTIONS), and a mark (or `none`)."""

    of_kind: str = ""
    of_all_tenants: bool = False
    mark: str = ""
    marked: tuple[int, ...] = ()  # the entries that have that mark; for `none`, those that have any

    @property
    def text(self) -> dict[str, str]:
        """The active filters as strings, for pagination cursors."""
        return super().text | {"kind": self.of_kind, "mark": self.mark}

    @property
    def conditions(self) -> list[str]:
        """The filters as SQL conditions on the entry alias `e`."""
        found = list(super().conditions)
        if self.of_kind:
            kinds = KINDS.values() if self.of_kind == EXCEPTIONS else [KINDS[self.of_kind]]
            found.append(f"({' OR '.join(kind.condition for kind in kinds)})")
            found += [_NO_COPY] * self.of_all_tenants
        if self.mark:
            found.append(f"e.entry_id {'<> ALL' if self.mark == 'none' else '= ANY'} (%(marked)s::bigint[])")
        return found

    @property
    def params(self) -> dict[str, Any]:
        """The query parameters for `conditions`."""
        return super().params | {"marked": list(self.marked)}


def summary(scope: Scope, period: Period, marked: Iterable[int]) -> Summary:
    """Count a period's entries by person, action and kind, with one statement for each month.

    `marked` has the ids of the entries that have a mark.
    """
    tenant = "NULL::bytea" if scope.sees_all else "e.tenant_digest"
    kind_of = f"CASE WHEN {_NO_COPY} THEN {KIND_OF} END" if scope.sees_all else KIND_OF
    sql = (
        f"SELECT {WHO}, e.verb, {kind_of}, {tenant}, CASE WHEN {KINDS['doubles'].condition} THEN e.op_digest END,"  # noqa: S608
        " count(*), count(*) FILTER (WHERE e.entry_id = ANY (%(marked)s::bigint[])) FROM fencewatch.audit_entry e"
        f" WHERE e.at >= %(since)s AND e.at < %(until)s AND {_within(scope)} GROUP BY 1, 2, 3, 4, 5"
    )
    activities: dict[tuple[int | None, str], Activity] = {}
    by_month: Counter[tuple[Period, bytes | None]] = Counter()
    doubled, unmarked, params = set(), 0, {"marked": list(marked)}
    for month in period.months:
        rows = fetch_all(sql, _params(scope, month) | params, using=DASHBOARD)
        for actor, verb, kind, digest, item, entries, with_mark in rows:
            activity = activities.setdefault((actor, verb), Activity(actor=actor, verb=verb))
            activity.entries += entries
            by_month[month, digest and bytes(digest)] += entries
            if kind:
                activity.kinds[kind] += entries
                unmarked += entries - with_mark
            if kind == "doubles":
                doubled.add(item and bytes(item))
    ordered = sorted(activities.values(), key=lambda one: (-one.exceptions, -one.entries, one.verb, one.actor or 0))
    return Summary(activities=tuple(ordered), by_month=dict(by_month), doubled=len(doubled), unmarked=unmarked)


def marks(scope: Scope, period: Period) -> dict[int, Mark]:
    """Return the newest mark of each marked entry of a period, by the id of the marked entry."""
    rows = fetch_all(
        "SELECT (e.subject ->> 'entry')::bigint, e.entry_id, e.at, e.actor, e.subject ->> 'mark'"  # noqa: S608
        " FROM fencewatch.audit_entry e WHERE e.verb = 'mark_entry' AND e.outcome = 'applied' AND e.at >= %(since)s"
        f" AND e.subject ->> 'month' = ANY (%(months)s) AND {_within(scope)} ORDER BY e.entry_id",
        _params(scope, period),
        using=DASHBOARD,
    )
    return {
        marked: Mark(entry_id=entry_id, at=at, actor=actor, mark=mark) for marked, entry_id, at, actor, mark in rows
    }


def notes(of_marks: Sequence[Mark]) -> dict[Mark, str]:
    """Return the notes that the user may read. Ask for few: the check for each reads all marks made with it."""
    by_entry = {one.entry_id: one for one in of_marks}
    sql = "SELECT entry_id, reason FROM fencewatch.audit_text WHERE entry_id = ANY (%s::bigint[])"
    rows = fetch_all(sql, [list(by_entry)], using=DASHBOARD) if by_entry else []
    return {by_entry[entry_id]: note for entry_id, note in rows}


def review_entries(scope: Scope, period: Period) -> list[int]:
    """Return the ids of all marks and sign-offs that concern a period, in order."""
    rows = fetch_all(
        "SELECT e.entry_id FROM fencewatch.audit_entry e"  # noqa: S608
        f" WHERE e.verb IN ('mark_entry', 'sign_off') AND e.outcome = 'applied' AND e.at >= %(since)s AND {_within(scope)}"
        " AND (e.subject ->> 'month' = ANY (%(months)s) OR e.subject -> 'by_month' ?| %(months)s) ORDER BY e.entry_id",
        _params(scope, period),
        using=DASHBOARD,
    )
    return [entry_id for (entry_id,) in rows]


def mark_entries(entries: Sequence[int], mark: str, note: str) -> str | None:
    """Give these entries one of MARKS. Return the code of the refusal, or None if they are marked."""
    sql = "SELECT because FROM fencewatch.mark_entries(%s::bigint[], %s, %s)"
    (because,) = fetch_row(sql, [list(entries), mark, note], using=DASHBOARD)
    return None if because is None else str(because)


def outside(scope: Scope, entries: Sequence[int]) -> list[int]:
    """Return those of these entries that are not in `scope`, whether they exist or not."""
    rows = fetch_all(
        "SELECT n FROM unnest(%(entries)s::bigint[]) n WHERE NOT EXISTS ("  # noqa: S608
        f" SELECT FROM fencewatch.audit_entry e WHERE e.entry_id = n AND {_within(scope)}) ORDER BY n",
        {**scope.params, "entries": list(entries)},
        using=DASHBOARD,
    )
    return [number for (number,) in rows]


def _within(scope: Scope) -> str:
    return "true" if scope.sees_all else "e.tenant_digest = ANY (%(tenants)s::bytea[])"


def _params(scope: Scope, period: Period) -> dict[str, Any]:
    months = [month.code for month in period.months]
    return {**scope.params, "since": period.since, "until": period.until, "months": months}
