"""Queries for one cause's page: its oldest items, its counts by tenant, error and worker, and users' actions."""

import datetime
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from uuid import UUID

from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, statements
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.queries.common.rows import Row, rows_of
from fencewatch.workitems.queries.common.scope import Filters, IndexRange, Scope, ranges_of
from fencewatch.workitems.queries.overview.cause_history import COUNTED
from fencewatch.workitems.queries.overview.causes import STALLED, Cause, Kind, Waiting
from fencewatch.workitems.states import RETRYING, State
from fencewatch.workitems.verbs import ON_ITEMS

FIRST = 10  # items that the page lists
SAMPLE = 1_000  # the oldest items that are read for figures without counters
SHARES = 6  # the largest parts of a split that are named
BATCHES = 3

_SQL = Path(__file__).with_name("cause_details.sql")


@dataclass(frozen=True, kw_only=True)
class Share:
    """A part of a cause's items. `query` selects them in the work list."""

    label: str
    count: int
    query: str
    settled_by: str = ""  # of an error, as `Cause.settled_by`


@dataclass(frozen=True, kw_only=True)
class Split:
    """A cause's items by tenant, error or worker: the largest parts, and the sum of the others."""

    name: str
    shares: tuple[Share, ...]
    others: int
    of_others: int
    whole: int  # the items that were split
    is_sample: bool  # they are only the oldest ones

    @property
    def overlaps(self) -> bool:
        """True if some items count in several parts, as those that several workers have held."""
        return sum(share.count for share in self.shares) + self.of_others > self.whole


@dataclass(frozen=True)
class Deed:
    """An action that one user has taken or requested on some of a cause's items. `at` is the latest time."""

    person: int
    verb: str
    items: int
    at: datetime.datetime


@dataclass(frozen=True)
class BatchRun(Deed):
    """A batch that was started from a cause. `stage` says how it ended, if it has."""

    batch_id: UUID
    stage: str
    is_open: bool
    done: int | None  # its successes; None until it ends, or if it is too large to count


@dataclass(frozen=True)
class CauseReader:
    """The queries about a cause's items in `scope`, at the database time `at`."""

    scope: Scope
    cause: Waiting
    at: datetime.datetime

    def first_items(self) -> tuple[Row, ...]:
        """Return the oldest items, oldest first."""
        return rows_of([bytes(digest) for (digest,) in self._query("first", take=FIRST)], at=self.at)

    def by_tenant(self) -> Split:
        """Split the items by tenant. Stalled claims have no counters, so only the oldest are read."""
        is_stalled = self.cause.state == STALLED
        query = {STALLED: "stalled_tenants", RETRYING: "retrying_tenants"}.get(self.cause.state, "tenants")
        shares = [
            Share(label=label or show(bytes(tenant), prefix="tn"), count=count, query=self._link(tenant=tenant.hex()))
            for tenant, label, count in self._query(query, take=SAMPLE, kind=self.cause.fault)
        ]
        whole = sum(share.count for share in shares)
        return _split("tenant", shares, whole=whole, is_sample=is_stalled and self.cause.count > SAMPLE)

    def by_error(self) -> Split:
        """Split the items by error, without a query. Stalled claims have none."""
        cause, counts = self.cause, Counter[tuple[str, str]]()
        for kind in cause.kinds if cause.state != STALLED else ():
            counts[kind.because, cause.fault] += kind.count  # the list cannot select the items without a fault
        kinds = [
            Kind(facts=cause.facts, state=cause.state, because=because, fault=fault, count=count)
            for (because, fault), count in counts.items()
        ]
        shares = [Share(label=one.words, count=one.count, query=one.query, settled_by=one.settled_by) for one in kinds]
        return _split("error", shares, whole=cause.count, is_sample=False)

    def history(self) -> tuple[Split, tuple[Deed, ...]]:
        """Return the oldest items by the workers that have held them, and users' actions on them, newest first."""
        rows = self._query("history", take=SAMPLE, actions=[verb.code for verb in ON_ITEMS])
        shares = [
            Share(label=worker, count=count, query=self._link(worker=worker))
            for worker, _, _, count, _ in rows
            if worker
        ]
        whole = min(self.cause.count, SAMPLE)
        workers = _split("worker", shares, whole=whole, is_sample=self.cause.count > SAMPLE)
        return workers, _newest_first(Deed(*deed) for worker, *deed in rows if not worker)

    def requests(self) -> tuple[Deed, ...]:
        """Return the actions that wait for a second approver, newest first."""
        return _newest_first(Deed(*row) for row in self._query("requests", take=SAMPLE))

    def batches(self) -> tuple[BatchRun, ...]:
        """Return the unfinished batches that were started from the cause, and then the latest others."""
        rows = self._query("batches", take=BATCHES, query=self.cause.query, counted=COUNTED)
        return tuple(BatchRun(*row) for row in rows)

    def _link(self, **more: str) -> str:
        return f"{self.cause.query}&{urlencode(more)}"

    def _query(self, name: str, **given: Any) -> list[tuple[Any, ...]]:
        filters, job_type = _filters_of(self.cause), self.cause.facts.name
        ranges = [
            items.where("i.job_type = %(job_type)s", *filters.conditions(state))
            for state in filters.wanted
            for items in ranges_of(state, self.scope, closed=False, retrying=filters.retrying)
        ]
        states = ", ".join(f"'{items.state}'" for items in ranges)
        of_cause = " AND ".join((f"i.state IN ({states})", self.scope.condition, *ranges[0].conditions))
        oldest = " UNION ALL ".join(f"({self._oldest(items)})" for items in ranges)
        sql = statements(_SQL)[name].format(oldest=oldest, of_cause=of_cause, own=self.scope.condition)
        params = self.scope.params | filters.params(self.at) | {"job_type": job_type, "kinds": [job_type]}
        return fetch_all(sql, params | given, using=DASHBOARD)

    def _oldest(self, items: IndexRange) -> str:
        holder = "i.lease_owner" if items.state is State.CLAIMED or not abilities().see_claims else "NULL::text"
        columns = f"i.item_id, i.op_digest, i.tenant_digest, {items.since} AS since, {holder} AS holder"
        # Every item has `attempts >= 0`, but the cause indexes for all tenants serve only a query that says so.
        return items.head(columns=columns, conditions=["i.attempts >= 0"] if self.scope.sees_all else [])


def _filters_of(cause: Cause) -> Filters:
    """Return the work list's filters for a cause's items, apart from their job type."""
    if cause.state == STALLED:
        return Filters(stalled=True)
    if cause.state == RETRYING:
        return Filters(retrying=True, fault=cause.fault)
    return Filters(states=(State(cause.state),), because=cause.because or None, fault=cause.fault or None)


def _split(name: str, shares: Sequence[Share], *, whole: int, is_sample: bool) -> Split:
    ranked = sorted(shares, key=lambda share: (-share.count, share.label))
    return Split(
        name=name,
        shares=tuple(ranked[:SHARES]),
        others=len(ranked[SHARES:]),
        of_others=sum(share.count for share in ranked[SHARES:]),
        whole=whole,
        is_sample=is_sample,
    )


def _newest_first(deeds: Iterable[Deed]) -> tuple[Deed, ...]:
    return tuple(sorted(deeds, key=lambda deed: deed.at, reverse=True))
