"""Which items a page reads: of which tenants, by which filters, and along which index.

A page reads the beginning of some index ranges and merges them. Each range holds one state, of one tenant or of one job
type, in the order of the list. So a page reads as many rows as it shows, however many tenants a person sees and however
many items there are.

The conditions below say in SQL what stalled, without progress and begun mean. `WorkItem.objects` says the
same in the ORM, and a test compares both.
"""

import datetime
import hashlib
import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any, Literal

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.queries.cause_labels import NO_CODE
from fencewatch.workitems.states import State

CAP = 10_000  # items that are counted one by one are counted up to here, and more are shown as 10,000+
ANY_TIME = 1_000_000  # hours: longer than anything is kept
WINDOWS = (1, 24, 168, 720, ANY_TIME)  # finished work of so many last hours
OPEN = (State.QUEUED, State.CLAIMED)
WAITING = (State.UNKNOWN, State.QUARANTINED, State.FAILED_TERMINAL)
CLOSED = (State.UNKNOWN, State.FAILED_TERMINAL)  # states in which a person may close an item
UNFINISHED = (*WAITING, State.CLAIMED, State.QUEUED)
UNREGISTERED = "?"  # shown as the target of job types that are not registered

_PENDING = "i.pending_since IS NOT NULL"
LAPSED = "i.lease_expires_at < %(at)s"
_PROGRESS_DUE = (
    "coalesce(i.progress_at, i.claimed_at)"
    " + make_interval(secs => (SELECT j.progress_seconds FROM fencewatch.job_type j WHERE j.name = i.job_type))"
)
WITHOUT_PROGRESS = f"i.lease_expires_at >= %(at)s AND NOT i.waiting_in_worker AND {_PROGRESS_DUE} < %(at)s"
STALLED_SINCE = f"CASE WHEN {LAPSED} THEN i.lease_expires_at ELSE {_PROGRESS_DUE} END"
STALLED = f"({LAPSED} OR {WITHOUT_PROGRESS})"
# A failover may have lost a claim: since the enqueue the timeline has changed, and two persons have not confirmed that
# nothing was lost. At type A this does not matter, because the effect was lost together with the claim.
FAILED_OVER = (
    "((i.fence > 0 AND (i.fence >> 32) - i.timeline_shift <> i.enqueue_timeline"
    " AND NOT fencewatch.nothing_lost(i.enqueue_timeline, (i.fence >> 32) - i.timeline_shift)"
    " OR i.state IN ('queued', 'claimed')"
    " AND i.enqueue_timeline <> ALL ((SELECT fencewatch.safe_timelines())::bigint[]))"
    " AND (SELECT j.target FROM fencewatch.job_type j WHERE j.name = i.job_type) IN ('A', 'E') IS NOT TRUE)"
)
# At type D the start of the handler counts, since nobody can say later whether it acted.
STARTED = (
    "(i.state = 'claimed' AND NOT i.waiting_in_worker"
    " AND (SELECT j.target FROM fencewatch.job_type j WHERE j.name = i.job_type) IS NOT DISTINCT FROM 'D')"
)
BECAUSE = f"CASE WHEN i.outcome_code IS NULL THEN '{NO_CODE}' ELSE i.outcome_code END"  # as in the indexes
BEGUN = f"(i.effect_fence IS NOT NULL OR i.foreign_claimed OR {STARTED} OR {FAILED_OVER})"


class BadFilter(FencewatchError):
    """These filters do not fit together; the message says which one to change."""


@dataclass(frozen=True, kw_only=True)
class Scope:
    """Whose items: those of all tenants, or of these tenants."""

    sees_all: bool = False
    tenants: tuple[bytes, ...] = ()

    def only(self, tenant: bytes | None) -> "Scope":
        """This scope for one tenant only. It is empty if it does not hold that tenant."""
        if tenant is None:
            return self
        if self.sees_all or tenant in self.tenants:
            return Scope(tenants=(tenant,))
        return Scope()

    @property
    def is_empty(self) -> bool:
        """Whether nothing can be seen."""
        return not self.sees_all and not self.tenants

    @property
    def condition(self) -> str:
        """SQL that says whether a row `i` is in this scope."""
        return "true" if self.sees_all else "i.tenant_digest = ANY (%(tenants)s::bytea[])"

    @property
    def params(self) -> dict[str, Any]:
        """The parameters that the SQL of a range names."""
        return {"tenants": list(self.tenants)}


@dataclass(frozen=True, kw_only=True)
class Filters:
    """Which items. Without a state, all unfinished ones. Ended items are listed only within a window of time."""

    states: tuple[State, ...] = ()
    stalled: bool = False
    without_progress: bool = False
    pending: bool = False  # at the provider
    closed: bool = False  # show items that a person closed instead of open ones
    begun: bool | None = None
    job_types: tuple[str, ...] = ()
    because: str | None = None  # the exact outcome code; `-` for none
    fault: str | None = None  # the exact fault of quarantined items
    targets: tuple[str, ...] = ()
    tenant: bytes | None = None
    window_hours: int = 1
    order: Literal["newest", "oldest"] = "newest"

    def __post_init__(self) -> None:
        if self.window_hours not in WINDOWS:
            raise BadFilter(
                "finished items can be shown for 1, 24, 168 or 720 hours, or for any time. Choose one of these."
            )
        if (self.stalled or self.without_progress) and self.states and State.CLAIMED not in self.states:
            raise BadFilter(
                "only claimed items can be stalled or without progress. Remove the state filter, or choose claimed."
            )
        if self.pending and (self.closed or set(self.states) - set(OPEN)):
            raise BadFilter("only queued and claimed items can be pending. Remove the other filters.")
        if self.closed and (self.stalled or self.without_progress or set(self.states) - set(CLOSED)):
            raise BadFilter("only unknown and failed items can be closed. Remove the other filters.")

    @property
    def wanted(self) -> tuple[State, ...]:
        """The states that are read."""
        if self.stalled or self.without_progress:
            return (State.CLAIMED,)
        if self.pending:
            return tuple(dict.fromkeys(self.states)) or OPEN
        if self.closed:
            return tuple(dict.fromkeys(self.states)) or CLOSED
        return tuple(dict.fromkeys(self.states)) or UNFINISHED

    @property
    def is_empty(self) -> bool:
        """Whether nothing is chosen but the order, so that this means all unfinished work."""
        return replace(self, order="newest", window_hours=WINDOWS[0]) == Filters()

    @property
    def name(self) -> str:
        """A short text that differs for each set of filters. A cursor is signed for it."""
        facts = {**asdict(self), "tenant": self.tenant.hex() if self.tenant else None}
        return hashlib.sha256(json.dumps(facts, sort_keys=True).encode()).hexdigest()[:16]

    def conditions(self, state: State) -> list[str]:
        """What the rows of a range have to fulfil, as SQL over `i`."""
        found = []
        if state is State.SUCCEEDED:
            found.append("i.updated_at > %(window_start)s")
        if self.without_progress:
            found.append(WITHOUT_PROGRESS)
        elif self.stalled:
            found.append(STALLED)
        if self.begun is not None:
            found.append(BEGUN if self.begun else f"NOT {BEGUN}")
        if self.because is not None:
            found.append(f"{BECAUSE} = %(because)s")
        if self.fault is not None:
            found.append("i.fault = %(fault)s")
        return found

    def window_start(self, at: datetime.datetime) -> datetime.datetime:
        """From when on ended items are listed. `at` is the database's clock."""
        return at - datetime.timedelta(hours=self.window_hours)


@dataclass(frozen=True, kw_only=True)
class IndexRange:
    """One state along one index.

    `source` yields the ranges, `within` says which range a row `i` is in, `since` is the order.
    """

    state: State
    source: str
    within: str
    since: str
    table: str = "work_item"

    def head(
        self, *, columns: str, conditions: Sequence[str] = (), descending: bool = False, take: str = "%(take)s"
    ) -> str:
        """SQL for the first `take` rows of each range. Where times are equal, digests decide the order."""
        way = "DESC" if descending else "ASC"
        return self.each(columns, conditions, f"ORDER BY {self.since} {way}, i.op_digest {way} LIMIT {take}")

    def each(self, columns: str, conditions: Sequence[str], rest: str) -> str:
        """SQL for rows of each range. `rest` says in which order, and how many."""
        where = " AND ".join((f"i.state = '{self.state}'", self.within, *conditions))
        rows = f"SELECT {columns} FROM fencewatch.{self.table} i WHERE {where} {rest}"  # noqa: S608
        return f"SELECT item.* FROM {self.source} CROSS JOIN LATERAL ({rows}) item"  # noqa: S608


SINCE = {State.CLAIMED: "i.claimed_at", State.QUEUED: "i.available_at"}


def range_of(state: State, scope: Scope, *, closed: bool = False) -> IndexRange:
    """The index range that lists `state` for `scope`.

    Its SQL names `tenants`, or `kinds` (job types) for open work of all tenants. Items that a person closed have ranges
    of their own, because nobody has to act on them.
    """
    since = SINCE.get(state, "i.updated_at")
    within = "i.attempts > 0" if state is State.CLAIMED else "true"
    if state in WAITING:
        within = "i.closed" if closed else "NOT i.closed"
    if state is State.CLAIMED and not scope.sees_all:
        # Its index does not begin with the tenant, so it is read once and not for each tenant.
        source, tie = "(VALUES (1)) AS part (every_tenant)", scope.condition
    elif not scope.sees_all:
        source, tie = "unnest(%(tenants)s::bytea[]) AS part (tenant)", "i.tenant_digest = part.tenant"
    elif state in OPEN:
        source, tie = "unnest(%(kinds)s::text[]) AS part (kind)", "i.job_type = part.kind"
    else:
        source, tie = "(VALUES (1)) AS part (everybody)", "true"
    return IndexRange(state=state, source=source, within=f"{within} AND {tie}", since=since)


def pending_range(state: State, scope: Scope) -> IndexRange:
    """The pending items among the queued or the claimed ones, by the time since when they are pending."""
    if state is State.CLAIMED:
        claimed = range_of(state, scope)
        return replace(claimed, within=f"{claimed.within} AND {_PENDING}", since="i.pending_since")
    # Their index begins with tenant and job type. This goes from one such pair to the next, whatever their sizes.
    start, further = "SELECT ''::bytea, ''::text", "(i.tenant_digest, i.job_type) > (walk.tenant, walk.kind)"
    if not scope.sees_all:
        start = "SELECT unnest(%(tenants)s::bytea[]), ''::text"
        further = "i.tenant_digest = walk.tenant AND i.job_type > walk.kind"
    pairs = (
        f"WITH RECURSIVE walk (tenant, kind) AS ({start} UNION ALL SELECT n.* FROM walk CROSS JOIN LATERAL ("  # noqa: S608
        f"SELECT i.tenant_digest, i.job_type FROM fencewatch.work_item i WHERE i.state = 'queued' AND {_PENDING}"
        f" AND {further} ORDER BY i.tenant_digest, i.job_type LIMIT 1) n) SELECT * FROM walk WHERE kind <> ''"
    )
    within = f"{_PENDING} AND i.tenant_digest = part.tenant AND i.job_type = part.kind"
    return IndexRange(state=state, source=f"({pairs}) AS part", within=within, since="i.pending_since")


def ranges_of(state: State, scope: Scope, *, closed: bool, pending: bool = False) -> tuple[IndexRange, ...]:
    """The range in the work table, and the same one in the archive if such items go there."""
    if pending:
        return (pending_range(state, scope),)
    found = range_of(state, scope, closed=closed)
    is_archived = state is State.SUCCEEDED or (state is State.FAILED_TERMINAL and closed)
    return (found, replace(found, table="archived_item")) if is_archived else (found,)
