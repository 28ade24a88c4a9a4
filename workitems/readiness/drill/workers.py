"""Workers of a drill: each claims one item and runs the job's own handler, and stops or dies at a point."""

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any

from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.stores import PayloadStore, payload_store
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.readiness.drill.processes import Process
from fencewatch.workitems.states import PENDING, State, Target
from fencewatch.workitems.worker.attempt import ClaimOutcome, carry_out
from fencewatch.workitems.worker.runner import worker_name

_HOUR = 3600


class Point(StrEnum):
    """How far a worker comes."""

    CLAIMED = "claimed"  # it is about to say that it acts; at types A, D and E its handler has not started
    ACTING = "acting"  # it has said that it acts now, but nothing has arrived at the target (A: not committed)
    ACTED = "acted"  # the target has acted, and the worker has not said so yet


@dataclass(frozen=True, kw_only=True)
class Ran:
    """How a worker's claim ended. `refused`: the target itself has refused a write of the claim."""

    ended: ClaimOutcome
    refused: bool
    seconds: float


def work(job: JobType, copy: JobType, *, until: Point | None = None, dies: bool = False) -> Process:
    """Start a worker for one item of the copy. At `until` it stops, or dies.

    The process returns a `Ran`, or None if nothing was due.
    """

    def run(process: Process) -> Ran | None:
        def reached(point: Point) -> None:
            if point == until:
                process.die() if dies else process.pause()

        return _work(job, copy, reached=reached, until=until)

    return Process(run, quiet=until is not None)


def work_on_all(job: JobType, copy: JobType) -> Process:
    """Start a worker that does all that is due, and takes over what others have left."""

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
) -> Ran | None:
    claims = protocol.claim(
        job_type=copy.name, worker=worker_name(), alone=takes_over, fingerprint=copy.fingerprint, using="worker"
    )
    if not claims:
        return None

    # The worker sleeps right before its stamp. If its handler has acted before that, the next worker acts too, and the
    # drill shows it. At type D no other worker takes a started item over, so there the worker sleeps earlier.
    stamps = job.target in (Target.B, Target.C)

    def send(write: Write) -> State:
        if write.verb == Verb.BEGIN and stamps:
            reached(Point.CLAIMED)
        is_pending = write.verb == Verb.DEFER and write.outcome_code == PENDING
        if write.verb == Verb.COMPLETE or (is_pending and mine.call.is_made):
            reached(Point.ACTED)
        # No drill waits for a provider to finish, and the worker of the next fault must not get this item.
        state = protocol.write(replace(write, seconds=_HOUR) if is_pending else write, using="worker")
        # A job that may act past `work` is stamped at its start too. The late write is that after its own stamp.
        if write.verb == Verb.BEGIN and (mine.call.stamps or not (job.reach.calls_work or job.reach.names_key)):
            reached(Point.ACTING)
        return state

    since = time.monotonic()
    store = _Store(payload_store("worker"), lambda: None if stamps else reached(Point.CLAIMED))
    mine = Work(
        claims[0], replace(job, handler=_handler(job, reached, until=until)), store=store, using="worker", send=send
    )
    ended = carry_out(mine)
    return Ran(ended=ended, refused=mine.refused_by_target, seconds=time.monotonic() - since)


def _handler(job: JobType, reached: Callable[[Point], None], *, until: Point | None) -> Any:
    """The job's own handler. Two targets have no stamp before the effect, so their points are around the handler."""
    handler: Any = job.handler

    def in_transaction(work: Any) -> Any:
        returned = handler(work)
        if until == Point.ACTING:  # the server ends a silent transaction half a minute after its lease; here at once
            with connections["worker"].cursor() as cursor:
                cursor.execute("SELECT set_config('idle_in_transaction_session_timeout', '100ms', true)")
        reached(Point.ACTING)
        reached(Point.ACTED)
        return returned

    def harmless(work: Any) -> Any:
        reached(Point.ACTING)
        return handler(work)

    async def harmless_async(work: Any) -> Any:
        reached(Point.ACTING)
        return await handler(work)

    if job.target == Target.A:
        return in_transaction
    if job.target == Target.E:
        return harmless_async if job.is_async else harmless
    return handler


@dataclass(frozen=True)
class _Store:
    """The payload store. A worker reads the payload after its claim, and before anything else."""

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
