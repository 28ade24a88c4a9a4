"""Queries for the Workers page: the known workers, and the items that each has claimed."""

import datetime
from collections import Counter, defaultdict
from dataclasses import dataclass
from typing import Any

from django.db.models.expressions import RawSQL

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.models import WorkerPresence
from fencewatch.workitems.queries.common.reading import database_clock, in_parts
from fencewatch.workitems.queries.common.scope import CAP, Scope, range_of
from fencewatch.workitems.queries.status.worker_usage import Shortage, Usage, parse_usage, shortages
from fencewatch.workitems.queries.work.lists import open_job_types
from fencewatch.workitems.states import State

SILENT_AFTER = datetime.timedelta(seconds=20)  # workers report every 5 seconds
_RELEASE = "SELECT r.release FROM fencewatch.worker_release r WHERE r.worker = worker_presence.worker"
_USAGE = "fencewatch.worker_usage(worker_presence.worker)::text"
# Rows with a job type count claims. The other rows each name a foreign worker; at least one such row is returned.
_CLAIMS = """\
SELECT c.lease_owner, c.job_type, count(*), NULL::timestamptz, NULL::boolean FROM ({claimed}) c GROUP BY 1, 2
 UNION ALL
SELECT w.worker, NULL, NULL, w.seen_at, are_only
  FROM fencewatch.has_only_foreign_workers() are_only LEFT JOIN fencewatch.foreign_workers() w ON true"""


@dataclass(frozen=True, kw_only=True)
class Worker:
    """A worker process as of its last status report."""

    host: str
    process: str
    started_at: datetime.datetime
    seen_at: datetime.datetime
    needs_beat: bool  # true if the worker runs under Celery
    slots: int
    rate: float
    is_running: bool
    holds: tuple[tuple[str, int], ...]  # the number of items that it has claimed, by job type
    release: str = (
        ""  # the application's; empty if unknown, or if the worker serves only tenants that the user cannot see
    )
    usage: Usage | None = None  # None unless it runs and reports one, and the user sees all tenants


@dataclass(frozen=True, kw_only=True)
class ForeignWorker:
    """A worker of another program, known only from its claims."""

    name: str
    seen_at: datetime.datetime
    holds: tuple[tuple[str, int], ...]


@dataclass(frozen=True, kw_only=True)
class Workers:
    """The data of the dashboard's Workers page.

    `listed` has Fencewatch's own workers, unresponsive ones first, and `foreign` those of other programs. `elsewhere`
    counts, by job type, the claims whose worker is in neither list.
    """

    at: datetime.datetime
    listed: tuple[Worker, ...]
    foreign: tuple[ForeignWorker, ...]
    are_only_foreign: bool  # no Fencewatch worker is needed
    elsewhere: tuple[tuple[str, int], ...]
    left_out: tuple[str, ...]  # sections that timed out

    @property
    def running(self) -> int:
        """The number of workers that have reported recently and have not shut down."""
        return sum(worker.is_running for worker in self.listed)

    @property
    def shortages(self) -> tuple[Shortage, ...]:
        """The resources for lack of which running workers cannot start some job type."""
        return shortages(worker.usage for worker in self.listed if worker.usage)


def workers(scope: Scope) -> Workers:
    """Return the workers, with how many items of `scope` each has claimed. Counts stop at 10,000 per index scan."""
    at = database_clock()
    with in_parts() as parts:
        rows = parts.read("the claims of each worker", lambda: _claims(scope)) or []
    by_name: dict[str, Counter[str]] = defaultdict(Counter)
    for name, job_type, count, _, _ in rows:
        if job_type is not None:
            by_name[name][job_type] += count
    foreign = tuple(
        ForeignWorker(name=name, seen_at=seen_at, holds=tuple(by_name.pop(name, Counter()).most_common()))
        for name, seen_at in sorted((name, seen_at) for name, _, _, seen_at, _ in rows if name and seen_at)
    )
    held: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
    for name, counts in by_name.items():
        held[_start_of(name)] += counts
    listed = []
    reports = WorkerPresence.objects.annotate(release=RawSQL(_RELEASE, ()), usage=RawSQL(_USAGE, ()))  # noqa: S611
    for row in reports.order_by("worker"):
        is_running = row.slots != 0 and row.seen_at > at - SILENT_AFTER
        host, process, *_ = row.worker.split("/")
        listed.append(
            Worker(
                host=host,
                process=process,
                started_at=row.started_at,
                seen_at=row.seen_at,
                needs_beat=row.woken_at is not None,
                slots=row.slots,
                rate=row.rate,
                is_running=is_running,
                holds=tuple(held.pop(_start_of(row.worker), Counter()).most_common()),
                release=row.release or "",
                usage=parse_usage(row.usage) if is_running else None,
            )
        )
    listed.sort(key=lambda worker: (worker.is_running, worker.host, worker.started_at))
    elsewhere = sum(held.values(), Counter[str]()).most_common()
    return Workers(
        at=at,
        listed=tuple(listed),
        foreign=foreign,
        are_only_foreign=any(are_only for *_, are_only in rows),
        elsewhere=tuple(elsewhere),
        left_out=parts.left_out,
    )


def _claims(scope: Scope) -> list[tuple[Any, ...]]:
    """Count the claims by worker and job type, and find the foreign workers, in one statement."""
    claimed = range_of(State.CLAIMED, scope).head(columns="i.lease_owner, i.job_type", take=str(CAP))
    params = scope.params | ({"kinds": open_job_types()} if scope.sees_all else {})
    return fetch_all(_CLAIMS.format(claimed=claimed), params, using=DASHBOARD)


def _start_of(worker: str) -> tuple[str, str]:
    """Return the host and start id from a worker's name, `host/pid/start id`. A worker's forks share both."""
    parts = worker.split("/")
    return parts[0], parts[-1]
