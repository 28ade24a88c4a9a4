"""Workers: which are there, and what each of them holds of the tenants that a person sees."""

import datetime
from collections import Counter, defaultdict
from dataclasses import dataclass

from fencewatch.workitems.models import WorkerPresence
from fencewatch.workitems.queries.lists import open_kinds
from fencewatch.workitems.queries.reading import database_clock, in_parts, run
from fencewatch.workitems.queries.scope import CAP, Scope, range_of
from fencewatch.workitems.states import State

SILENT_AFTER = datetime.timedelta(seconds=20)  # they report every 5 seconds
_FOREIGN = """
SELECT are_only, w.worker, w.seen_at
  FROM fencewatch.has_only_foreign_workers() are_only LEFT JOIN fencewatch.foreign_workers() w ON true
 ORDER BY w.worker"""


@dataclass(frozen=True, kw_only=True)
class Worker:
    """A worker as it last reported. `needs_beat`: it runs under Celery. `holds`: items by job type."""

    host: str
    process: str
    started_at: datetime.datetime
    seen_at: datetime.datetime
    needs_beat: bool
    slots: int
    rate: float
    is_running: bool
    holds: tuple[tuple[str, int], ...]


@dataclass(frozen=True, kw_only=True)
class ForeignWorker:
    """A worker of another program, as its claims show it."""

    name: str
    seen_at: datetime.datetime
    holds: tuple[tuple[str, int], ...]


@dataclass(frozen=True, kw_only=True)
class Workers:
    """All workers, silent ones first. `elsewhere`: items held by processes that are in neither list."""

    at: datetime.datetime
    listed: tuple[Worker, ...]
    foreign: tuple[ForeignWorker, ...]
    are_only_foreign: bool  # none of ours is needed
    elsewhere: tuple[tuple[str, int], ...]
    left_out: tuple[str, ...]  # the parts that took too long

    @property
    def running(self) -> int:
        """How many have neither ended nor fallen silent."""
        return sum(worker.is_running for worker in self.listed)


def workers(scope: Scope) -> Workers:
    """The workers, and the items of `scope` that they hold. It counts the oldest 10,000 claims of each index range."""
    at = database_clock()
    with in_parts() as parts:
        by_name = parts.read("what the workers hold", lambda: _held(scope)) or {}
        seen = parts.read("workers of other programs", lambda: run(_FOREIGN, {})) or []
    foreign = tuple(
        ForeignWorker(name=name, seen_at=seen_at, holds=tuple(by_name.pop(name, Counter()).most_common()))
        for _, name, seen_at in seen
        if name is not None
    )
    held: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
    for name, counts in by_name.items():
        held[_start_of(name)] += counts
    listed = []
    for row in WorkerPresence.objects.order_by("worker"):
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
                is_running=row.slots != 0 and row.seen_at > at - SILENT_AFTER,
                holds=tuple(held.pop(_start_of(row.worker), Counter()).most_common()),
            )
        )
    listed.sort(key=lambda worker: (worker.is_running, worker.host, worker.started_at))
    elsewhere = sum(held.values(), Counter[str]()).most_common()
    return Workers(
        at=at,
        listed=tuple(listed),
        foreign=foreign,
        are_only_foreign=any(are_only for are_only, _, _ in seen),
        elsewhere=tuple(elsewhere),
        left_out=parts.left_out,
    )


def _held(scope: Scope) -> dict[str, Counter[str]]:
    """How many items are claimed, by worker and by job type."""
    claimed = range_of(State.CLAIMED, scope).head(columns="i.lease_owner, i.job_type", take=str(CAP))
    params = scope.params | ({"kinds": open_kinds()} if scope.sees_all else {})
    sql = f"SELECT c.lease_owner, c.job_type, count(*) FROM ({claimed}) c GROUP BY 1, 2"  # noqa: S608
    held: dict[str, Counter[str]] = defaultdict(Counter)
    for owner, job_type, count in run(sql, params):
        held[owner][job_type] += count
    return held


def _start_of(worker: str) -> tuple[str, str]:
    """The host and the last part of a worker's name. Child processes share them with the process that reports."""
    parts = worker.split("/")
    return parts[0], parts[-1]
