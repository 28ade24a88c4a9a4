"""Drill workers: child processes that run a job's real handler, and pause or die at a chosen point."""

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import wraps
from typing import Any

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.features.readiness.drill.processes import Process
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.stores import PayloadStore, payload_store
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import PENDING, State, Target
from fencewatch.workitems.worker.attempt import ClaimOutcome, carry_out
from fencewatch.workitems.worker.runner import worker_name

_HOUR = 3600


class Point(StrEnum):
    """The points in an attempt at which a drill can pause or kill a worker."""

    CLAIMED = "claimed"  # before `begin` is recorded; with targets A, D and E, before the handler starts
    ACTING = "acting"  # after `begin`, but before anything reaches the target (A: before the commit)
    ACTED = "acted"  # after the effect, but before the completion is recorded


@dataclass(frozen=True, kw_only=True)
class AttemptResult:
    """The result of a drill worker's attempt. `refused` means that the target itself rejected a write."""

    ended: ClaimOutcome
    refused: bool
    seconds: float


def work(job: JobType, copy: JobType, *, until: Point | None = None, dies: bool = False) -> Process:
    """Start a worker process that runs one item of `copy`, the drill's temporary copy of the job type `job`.

    At the point `until`, it pauses, or is killed if `dies`. The process's result is an `AttemptResult`, or None if no
    item was due.
    """

    def run(process: Process) -> AttemptResult | None:
        def reached(point: Point) -> None:
            if point == until:
                process.die() if dies else process.pause()

        return _work(job, copy, reached=reached, until=until)

    return Process(run, quiet=until is not None)


def work_on_all(job: JobType, copy: JobType) -> Process:
    """Start a worker process that runs all due or expired items of `copy`, a drill's temporary copy of `job`."""

    def run(_: Process) -> None:
        while _work(job, copy, reached=lambda _: None, takes_over=True) is not None:
            pass

    return Process(run, quiet=True)


def _work(
    job: JobType,
    copy: JobType,
    *,
    reached: Callable[[Point], None],
    until: Point | None = None,
    takes_over: bool = False,
) -> AttemptResult | None:
    claims = protocol.claim(
        job_type=copy.name, worker=worker_name(), alone=takes_over, fingerprint=copy.fingerprint, using="worker"
    )
    if not claims:
        return None

    # The worker pauses just before it records `begin`. If its handler has already acted, the next worker acts too, and
    # the drill detects that. With target D a started item is never taken over, so there the worker pauses earlier.
    stamps = job.target in (Target.B, Target.C)

    def send(write: Write) -> State:
        if write.verb == Verb.BEGIN and stamps:
            reached(Point.CLAIMED)
        is_pending = write.verb == Verb.DEFER and write.outcome_code == PENDING
        if write.verb == Verb.COMPLETE or (is_pending and mine.call.is_made):
            reached(Point.ACTED)
        # A drill never waits for a pending provider, and the next fault's worker must not claim this item.
        state = protocol.write(replace(write, seconds=_HOUR) if is_pending else write, using="worker")
        # A job that may bypass `work` also records `begin` at its start. The late write follows its own `begin`.
        if write.verb == Verb.BEGIN and (mine.call.stamps or not (job.reach.calls_work or job.reach.names_key)):
            reached(Point.ACTING)
        return state

    since = time.monotonic()
    store = _Store(payload_store("worker"), lambda: None if stamps else reached(Point.CLAIMED))
    mine = Work(
        claims[0], replace(job, handler=_handler(job, reached, until=until)), store=store, using="worker", send=send
    )
    ended = carry_out(mine)
    return AttemptResult(ended=ended, refused=mine.refused_by_target, seconds=time.monotonic() - since)


def _handler(job: JobType, reached: Callable[[Point], None], *, until: Point | None) -> Any:
    """Wrap a handler so that `reached` is called wherever a drill may pause or kill the worker."""
    handler: Any = job.handler

    def in_transaction(work: Any) -> Any:
        returned = handler(work)
        if until == Point.ACTING:  # the server aborts an idle transaction 30 s after its lease; do it at once
            execute("SELECT set_config('idle_in_transaction_session_timeout', '100ms', true)", using="worker")
        reached(Point.ACTING)
        reached(Point.ACTED)
        return returned

    def harmless(work: Any) -> Any:
        reached(Point.ACTING)
        return handler(work)

    async def harmless_async(work: Any) -> Any:
        reached(Point.ACTING)
        return await handler(work)

    # A decorated handler writes its own `begin`. If its start did that, a worker that is paused there would see at
    # `begin` that its lease is over, and make no late write.
    @wraps(handler)
    def decorated(work: Any) -> Any:
        return handler(work)

    if job.target == Target.A:
        return in_transaction
    if job.target == Target.E:
        return harmless_async if job.is_async else harmless
    return handler if job.is_async or job.target != Target.D else decorated


@dataclass(frozen=True)
class _Store:
    """A payload store that calls `reads` after each read, so that a drill can pause a worker right after its claim."""

    store: PayloadStore
    reads: Callable[[], None]

    def get(self, *, tenant_id: str, payload_ref: str) -> bytes | None:
        body = self.store.get(tenant_id=tenant_id, payload_ref=payload_ref)
        self.reads()
        return body

    def put(self, *, tenant_id: str, payload_ref: str, body: bytes) -> bytes:
        return self.store.put(tenant_id=tenant_id, payload_ref=payload_ref, body=body)

    def exists(self, *, tenant_id: str, payload_ref: str) -> bool:
        return self.store.exists(tenant_id=tenant_id, payload_ref=payload_ref)
