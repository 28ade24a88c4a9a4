"""The building blocks of item queries: tenant scope, filters and index ranges.

An index range is the part of an index that holds one state of one tenant or job type, in list order. A list merges the
first rows of several ranges, so its cost depends on the page size and not on the number of items.

The SQL conditions below define which items are stalled, without progress and begun. `WorkItem.objects` has ORM
equivalents, and a test compares the two.
"""

import datetime
import functools
import hashlib
import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields, replace
from typing import Any, Literal

from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.begun import BEGUN
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.queries.common.cause_labels import NO_CODE
from fencewatch.workitems.queries.common.filter_row import Filter
from fencewatch.workitems.states import GAVE_UP, TARGET_NAME, State, Target
from fencewatch.workitems.text.error_kinds import WHOLE_CODE

CAP = 10_000  # row-by-row counts stop here and are shown as 10,000+
ANY_TIME = 1_000_000  # hours; longer than any retention period
WINDOWS = (1, 24, 168, 720, ANY_TIME)  # selectable time windows for finished items, in hours
OPEN = (State.QUEUED, State.CLAIMED)
WAITING = (State.UNKNOWN, State.QUARANTINED, State.FAILED_TERMINAL)
CLOSED = (State.UNKNOWN, State.FAILED_TERMINAL)  # states in which a user can close an item
UNFINISHED = (*WAITING, State.CLAIMED, State.QUEUED)
EVENTS = {"takeover": "Taken over", "quarantine": "Quarantined", "park": "Became unknown"}
SORTS = ("age", "state", "type", "situation", "effect", "worker", "attempts", "fence", "tenant")
UNREGISTERED = "?"  # shown as the target of job types that are not registered

_PENDING = "i.pending_since IS NOT NULL"
_RETRYING = "i.failing_since IS NOT NULL"
DEAD = f"split_part(i.outcome_code, ':', 1) = '{GAVE_UP}'"
LAPSED = "i.lease_expires_at < %(at)s"
_PROGRESS_DUE = (
    "coalesce(i.progress_at, i.claimed_at)"
    " + make_interval(secs => (SELECT j.progress_seconds FROM fencewatch.job_type j WHERE j.name = i.job_type))"
)
WITHOUT_PROGRESS = f"i.lease_expires_at >= %(at)s AND NOT i.waiting_in_worker AND {_PROGRESS_DUE} < %(at)s"
STALLED_SINCE = f"CASE WHEN {LAPSED} THEN i.lease_expires_at ELSE {_PROGRESS_DUE} END"
STALLED = f"({LAPSED} OR {WITHOUT_PROGRESS})"
_DENIED = "SELECT d.item_id FROM fencewatch.denied_items(%(at)s) d"
_RULED_OUT = f"SELECT f.item_id FROM fencewatch.denied_items(%(at)s, ARRAY({_DENIED})) f WHERE f.is_final"  # noqa: S608
# An item that did not happen so far, but whose call may still arrive, meets neither of these.
MAY_HAVE_ACTED = f"({BEGUN} AND NOT (i.state = 'unknown' AND i.item_id IN ({_DENIED})))"
_HAS_NOT_ACTED = f"NOT ({BEGUN}) OR i.state = 'unknown' AND i.item_id IN ({_RULED_OUT})"
BECAUSE = f"CASE WHEN i.outcome_code IS NULL THEN '{NO_CODE}' ELSE i.outcome_code END"  # as in the indexes
_IS_CODE_SHOWN = f"(starts_with(i.fault || ', ', {BECAUSE} || ', ') OR {BECAUSE} ~* '{WHOLE_CODE}')"
# As lists show them: without claims that spent no attempt, such as one that only polls the provider.
ATTEMPTS = f"(i.attempts - i.unspent_attempts - (i.state = 'claimed' AND {_PENDING} AND {STALLED} IS NOT TRUE)::int)"
# With `=`, the planner would drop the tenant from the ORDER BY, and might read all tenants' items in the order of time.
_BY_TENANT_INDEX = "i.tenant_digest = ANY (ARRAY[part.tenant])"
_TARGETS = {**{target.value: f"{target} · {TARGET_NAME[target]}" for target in Target}, UNREGISTERED: "Unregistered"}
# A list's name holds these even if they are not set, and others only if they are, so that old links' cursors stay valid.
_ALWAYS_NAMED = (
    *("states", "stalled", "without_progress", "pending", "closed", "begun", "job_types"),
    *("because", "fault", "targets", "tenant", "window_hours", "order"),
)


def visible_code() -> str:
    """Return the SQL for an item's outcome code in a search or an order, which must not give away what pages hide."""
    return f"CASE WHEN {_IS_CODE_SHOWN} THEN i.outcome_code END" if is_mirror() else "i.outcome_code"


class BadFilter(FencewatchError):
    """These filters do not fit together; the message says which one to change."""


@dataclass(frozen=True, kw_only=True)
class Scope:
    """The tenants whose items a query may read: all of them, or those in `tenants`."""

    sees_all: bool = False
    tenants: tuple[bytes, ...] = ()

    def only(self, tenant: bytes | None) -> Scope:
        """Narrow the scope to one tenant. The result is empty if that tenant is outside the scope."""
        if tenant is None:
            return self
        if self.sees_all or tenant in self.tenants:
            return Scope(tenants=(tenant,))
        return Scope()

    @property
    def is_empty(self) -> bool:
        """True if the scope contains no tenant."""
        return not self.sees_all and not self.tenants

    @property
    def condition(self) -> str:
        """The SQL condition that restricts an item query, whose table has the alias `i`, to this scope's tenants."""
        return "true" if self.sees_all else "i.tenant_digest = ANY (%(tenants)s::bytea[])"

    @property
    def params(self) -> dict[str, Any]:
        """The SQL parameters for a query that is restricted to this scope: `tenants`, the list of tenant digests."""
        return {"tenants": list(self.tenants)}


@dataclass(frozen=True, kw_only=True)
class Filters:
    """The filters and the order of an item list. Pages, the API and commands offer each filter that is declared here.

    Empty `states` means all unfinished items, and succeeded items are listed only if they finished within the last
    hour. A filter on the items' past (`worker`, `since`, `until`, `event`) lifts both defaults.
    """

    states: tuple[State, ...] = Filter(
        "state", "Any of these states.", choices=dict.fromkeys(State, ""), several=True, convert=State, flag="--state"
    ).field(())
    stalled: bool = Filter(
        "stalled", "Only claims that expired or make no progress.", "switch", flag="--stalled", condition=STALLED
    ).field(False)
    without_progress: bool = Filter(
        "without_progress", "Only claims that make no progress.", "switch", condition=WITHOUT_PROGRESS
    ).field(False)
    pending: bool = Filter(
        "pending", "Only items that are pending at their provider.", "switch", flag="--pending"
    ).field(False)
    retrying: bool = Filter(
        "retrying", "Only items whose last attempt has failed, and that get another.", "switch", flag="--retrying"
    ).field(False)
    dead: bool = Filter(
        "dead",
        "Only unknown items that an attached table's queue has failed.",
        "switch",
        condition=DEAD,
        in_counters=True,
    ).field(False)
    closed: bool = Filter(
        "closed",
        "Only items closed as unresolved, rejected, replaced or cancelled.",
        "switch",
        flag="--closed",
        help="only items that were closed on purpose, such as cancelled or rejected ones",
    ).field(False)
    begun: bool | None = Filter(
        "begun",
        "Only items that may have acted, or only those that have not. Neither has an item that did not happen so far,"
        " while its call may still arrive.",
        "yes_no",
        choices={"yes": "May have acted", "no": "Has not acted"},
        label="Effect",
        condition=MAY_HAVE_ACTED,
        condition_if_no=_HAS_NOT_ACTED,
    ).field()
    job_types: tuple[str, ...] = Filter(
        "type", "Any of these job types.", max_length=100, several=True, label="Job type", flag="--job-type"
    ).field(())
    because: str | None = Filter(
        "because",
        "The exact outcome code, or `-` for none.",
        max_length=100,
        exact=True,
        condition=f"{BECAUSE} = %(value)s",
        in_counters=True,
    ).field()
    fault: str | None = Filter(
        "fault",
        "The exact fault of a quarantined item, of a retrying one, or of an attached table's cause.",
        exact=True,
        condition="i.fault = %(value)s",
        in_counters=True,
    ).field()
    targets: tuple[str, ...] = Filter(
        "target", "The target type.", choices=_TARGETS, convert=lambda target: (target,), label="Target"
    ).field(())
    tenant: bytes | None = Filter("tenant", "A tenant's label or digest.", "digest", label="Tenant").field()
    window_hours: int | None = Filter(
        "hours",
        "How far back succeeded items reach.",
        choices=dict.fromkeys(WINDOWS, ""),
        convert=int,
        label="Finished within",
    ).field()
    worker: str | None = Filter(  # during the period, if there is one
        "worker",
        "Only items that this worker has held.",
        label="Worker",
        phrase="worker {}",
        flag="--worker NAME",
        help="only items that this worker held, whatever their state is now",
        looks_back=True,
    ).field()
    since: datetime.datetime | None = Filter(  # noqa: RUF009
        "since",
        "Only items that changed or were held from this time on.",
        "time",
        max_length=100,
        label="Since",
        phrase="since {}",
        flag="--since TIME",
        help="only items that changed or were held from this time on (default zone: UTC)",
        looks_back=True,
    ).field()
    until: datetime.datetime | None = Filter(  # noqa: RUF009
        "until",
        "Only items that changed or were held before this time.",
        "time",
        max_length=100,
        label="Until",
        phrase="until {}",
        flag="--until TIME",
        looks_back=True,
    ).field()
    event: str | None = Filter(  # during the period, if there is one
        "event",
        "Only items to which this happened.",
        choices=EVENTS,
        hint=f"Use one of: {', '.join(EVENTS)}.",
        label="Event",
        phrase="event {}",
        flag="--event",
        help="only items that were taken over, quarantined or parked as unknown",
        looks_back=True,
    ).field()
    error: str | None = Filter(
        "error",
        "A part of the outcome code, fault or their label.",
        label="Error",
        phrase="error {}",
        flag="--error TEXT",
        help="only items with this text in their outcome code, their fault or its label",
        searches=True,
    ).field()
    attempts: int | None = Filter(
        "attempts",
        "At least so many attempts.",
        "count",
        label="Min. attempts",
        phrase="{} or more attempts",
        flag="--attempts N",
        help="only items with at least so many attempts",
        condition=f"i.attempts >= %(value)s AND {ATTEMPTS} >= %(value)s",  # an index can check the first
        searches=True,
    ).field()
    sort: str | None = None  # one of SORTS but `age`; items with the same value follow in the order of time
    order: Literal["newest", "oldest"] = "newest"  # `newest` is descending, also for `sort`

    def __post_init__(self) -> None:
        if self.since and self.until and self.since >= self.until:
            raise BadFilter("“until” must be later than “since”. It is exclusive, and a date alone means 00:00.")
        if self.error is not None and not self.wanted:
            raise BadFilter("succeeded items have no error. Remove the error filter, or choose another state.")
        if self.hours not in WINDOWS:
            raise BadFilter(
                "finished items can be shown for 1, 24, 168 or 720 hours, or for any time. Choose one of these."
            )
        if (self.stalled or self.without_progress) and self.states and State.CLAIMED not in self.states:
            raise BadFilter(
                "only claimed items can be stalled or without progress. Remove the state filter, or choose claimed."
            )
        if self.pending and (self.closed or set(self.states) - set(OPEN)):
            raise BadFilter("only queued and claimed items can be pending. Remove the other filters.")
        if self.retrying and (self.closed or self.pending or self.dead or set(self.states) - set(OPEN)):
            raise BadFilter("only queued and claimed items can be retrying. Remove the other filters.")
        if self.dead and (self.stalled or self.without_progress or self.pending or set(self.states) - {State.UNKNOWN}):
            raise BadFilter("only unknown items can be dead. Remove the other filters.")
        if self.closed and (self.stalled or self.without_progress or set(self.states) - set(CLOSED)):
            raise BadFilter("only unknown and failed items can be closed. Remove the other filters.")

    @functools.cached_property
    def given(self) -> list[tuple[Filter, Any]]:
        """The filters that are set, with their values."""
        return [(one, value) for name, one in FILTERS.items() if (value := getattr(self, name)) != _UNSET[name]]

    @property
    def wanted(self) -> tuple[State, ...]:
        """The item states that these filters select."""
        if self.stalled or self.without_progress:
            return (State.CLAIMED,)
        if self.dead:
            return (State.UNKNOWN,)
        if self.pending or self.retrying:
            return tuple(dict.fromkeys(self.states)) or OPEN
        if self.closed:
            return tuple(dict.fromkeys(self.states)) or CLOSED
        states = tuple(dict.fromkeys(self.states)) or (
            (*UNFINISHED, State.SUCCEEDED) if self.looks_back else UNFINISHED
        )
        return tuple(state for state in states if self.error is None or state is not State.SUCCEEDED)

    @property
    def looks_back(self) -> bool:
        """True if a filter asks about the items' past."""
        return any(one.looks_back for one, _ in self.given)

    @property
    def searches(self) -> bool:
        """True if a filter can make the list read many more items than it shows."""
        return any(one.searches or one.looks_back for one, _ in self.given)

    @property
    def in_counters(self) -> bool:
        """True if the counters of waiting items can count what these filters select."""
        fits = all(one.in_counters for one, _ in self.given if one.condition)
        return fits and not self.closed and not self.looks_back

    @property
    def of_any_state(self) -> bool:
        """True if the list has items whatever became of them, including those that a user closed."""
        conditions = (self.stalled, self.without_progress, self.pending, self.retrying, self.dead, self.closed)
        return self.looks_back and not self.states and not any(conditions)

    @property
    def hours(self) -> int:
        """The time window for succeeded items, or its default."""
        if self.window_hours is not None:
            return self.window_hours
        return ANY_TIME if self.looks_back else WINDOWS[0]

    @property
    def sorted_by(self) -> str:
        """The order as one of SORTS, with a minus sign if it is descending. A rising age is a falling time."""
        is_descending = (self.order == "newest") == (self.sort is not None)
        return f"{'-' * is_descending}{self.sort or 'age'}"

    @property
    def is_empty(self) -> bool:
        """True if no filter is set, apart from order and time window."""
        return replace(self, sort=None, order="newest", window_hours=None) == Filters()

    @property
    def name(self) -> str:
        """A short hash of the filters. Pagination cursors are signed with it, so they work only for this list."""
        facts = {**asdict(self), "tenant": self.tenant.hex() if self.tenant else None, "window_hours": self.hours}
        facts = {name: value for name, value in facts.items() if name in _ALWAYS_NAMED or value != _UNSET[name]}
        return hashlib.sha256(json.dumps(facts, sort_keys=True, default=str).encode()).hexdigest()[:16]

    def in_order(self, sort: str) -> Filters:
        """Return these filters with another order, written as `sorted_by` does."""
        name = sort.removeprefix("-")
        is_newest_first = (sort == name) == (name == "age")
        return replace(self, sort=None if name == "age" else name, order="newest" if is_newest_first else "oldest")

    def conditions(self, state: State) -> list[str]:
        """Return the filters as SQL conditions for items in `state`. They refer to the item table as `i`."""
        found = ["i.updated_at > %(window_start)s"] if state is State.SUCCEEDED else []
        for one, value in self.given:
            if condition := one.condition_if_no if value is False else one.condition:
                if self.retrying:
                    condition = condition.replace("i.fault", "i.failed_with")
                found.append(f"({condition.replace('%(value)s', f'%(filter_{one.name})s')})")
        if self.because and is_mirror():  # or the filter would confirm a guess of a hidden text
            found.append(_IS_CODE_SHOWN)
        return found

    def params(self, at: datetime.datetime) -> dict[str, Any]:
        """Return the SQL parameters of `conditions`. `at` is the database time."""
        values = {f"filter_{one.name}": list(value) if one.several else value for one, value in self.given}
        return {"at": at, "window_start": self.window_start(at), **values}

    def window_start(self, at: datetime.datetime) -> datetime.datetime:
        """Return the start of the time window for finished items. `at` is the database time."""
        return at - datetime.timedelta(hours=self.hours)


FILTERS: dict[str, Filter] = {field.name: field.metadata["filter"] for field in fields(Filters) if field.metadata}
"""The declaration of each filter, by its attribute in `Filters`."""
_UNSET = {field.name: field.default for field in fields(Filters)}


@dataclass(frozen=True, kw_only=True)
class IndexRange:
    """An SQL builder that reads the items of one state in index order, with one scan per tenant or job type.

    `source` is a FROM clause with one row per scan, `within` is the condition that limits a scan to its items, and
    `since` is the timestamp column to sort by.
    """

    state: State
    source: str
    within: str
    since: str
    table: str = "work_item"
    closed: bool = False  # it has the items that a user closed
    conditions: tuple[str, ...] = ()  # those of a list's filters

    def where(self, *conditions: str) -> IndexRange:
        """Return this range with further conditions on its items."""
        return replace(self, conditions=(*self.conditions, *conditions))

    def head(
        self, *, columns: str, conditions: Sequence[str] = (), descending: bool = False, take: str = "%(take)s"
    ) -> str:
        """Return SQL that selects the first `take` items per tenant or job type, ordered by time and then digest."""
        way = "DESC" if descending else "ASC"
        return self.each(columns, conditions, f"ORDER BY {self.order(way)}, i.op_digest {way} LIMIT {take}")

    def order(self, way: str = "ASC") -> str:
        """Return the ORDER BY columns that put one scan's items in the order of time."""
        return f"{f'i.tenant_digest {way}, ' * (_BY_TENANT_INDEX in self.within)}{self.since} {way}"

    def each(self, columns: str, conditions: Sequence[str], rest: str) -> str:
        """Return SQL that runs one index scan per tenant or job type. `rest` is each scan's ORDER BY and LIMIT."""
        where = " AND ".join((f"i.state = '{self.state}'", self.within, *self.conditions, *conditions))
        rows = f"SELECT {columns} FROM fencewatch.{self.table} i WHERE {where} {rest}"  # noqa: S608
        return f"SELECT item.* FROM {self.source} CROSS JOIN LATERAL ({rows}) item"  # noqa: S608


SINCE = {State.CLAIMED: "i.claimed_at", State.QUEUED: "i.available_at"}


def range_of(state: State, scope: Scope, *, closed: bool = False) -> IndexRange:
    """Return the SQL builder that scans an index for the items in `state` of the tenants in `scope`.

    `closed` selects the items that a user has closed instead of those that still need attention. The SQL needs the
    parameter `tenants`, or `kinds` (job type names) for queued or claimed items of all tenants.
    """
    since = SINCE.get(state, "i.updated_at")
    within = "i.attempts > 0" if state is State.CLAIMED else "true"
    if state in WAITING:
        within = "i.closed" if closed else "NOT i.closed"
    if state is State.CLAIMED and not scope.sees_all:
        # This index does not start with the tenant, so scan it once instead of once per tenant.
        source, tie = "(VALUES (1)) AS part (every_tenant)", scope.condition
    elif not scope.sees_all:
        source = "unnest(%(tenants)s::bytea[]) AS part (tenant)"
        tie = _BY_TENANT_INDEX if state is State.SUCCEEDED else "i.tenant_digest = part.tenant"
    elif state in OPEN:
        source, tie = "unnest(%(kinds)s::text[]) AS part (kind)", "i.job_type = part.kind"
    else:
        source, tie = "(VALUES (1)) AS part (everybody)", "true"
    return IndexRange(state=state, source=source, within=f"{within} AND {tie}", since=since, closed=closed)


def pending_range(state: State, scope: Scope) -> IndexRange:
    """Return an SQL builder that scans the items in `state` that are pending at their provider, by `pending_since`."""
    if state is State.CLAIMED:
        claimed = range_of(state, scope)
        return replace(claimed, within=f"{claimed.within} AND {_PENDING}", since="i.pending_since")
    return _by_tenant_and_type(state, scope, f"i.state = 'queued' AND {_PENDING}", since="i.pending_since")


def retrying_range(state: State, scope: Scope) -> IndexRange:
    """Return an SQL builder that scans the items in `state` that are retrying, by their first failure."""
    return _by_tenant_and_type(state, scope, _RETRYING, since="i.failing_since")


def _by_tenant_and_type(state: State, scope: Scope, indexed: str, *, since: str) -> IndexRange:
    """Return an SQL builder for the index with the condition `indexed`, which starts with tenant and job type."""
    # A recursive skip scan finds the distinct pairs without reading them all.
    start, further = "SELECT ''::bytea, ''::text", "(i.tenant_digest, i.job_type) > (walk.tenant, walk.kind)"
    if not scope.sees_all:
        start = "SELECT unnest(%(tenants)s::bytea[]), ''::text"
        further = "i.tenant_digest = walk.tenant AND i.job_type > walk.kind"
    pairs = (
        f"WITH RECURSIVE walk (tenant, kind) AS ({start} UNION ALL SELECT n.* FROM walk"  # noqa: S608
        " CROSS JOIN LATERAL (SELECT i.tenant_digest, i.job_type FROM fencewatch.work_item i"
        f" WHERE {indexed} AND {further} ORDER BY i.tenant_digest, i.job_type LIMIT 1) n)"
        " SELECT * FROM walk WHERE kind <> ''"
    )
    within = f"{indexed} AND i.tenant_digest = part.tenant AND i.job_type = part.kind"
    return IndexRange(state=state, source=f"({pairs}) AS part", within=within, since=since)


def ranges_of(
    state: State, scope: Scope, *, closed: bool, pending: bool = False, retrying: bool = False
) -> tuple[IndexRange, ...]:
    """Return SQL builders that scan the items in `state`: one for the work table, and one for the archive if needed."""
    if pending:
        return (pending_range(state, scope),)
    if retrying:
        return (retrying_range(state, scope),)
    found = range_of(state, scope, closed=closed)
    is_archived = state is State.SUCCEEDED or (state is State.FAILED_TERMINAL and closed)
    return (found, replace(found, table="archived_item")) if is_archived else (found,)
