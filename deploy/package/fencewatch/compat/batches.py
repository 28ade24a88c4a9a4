"""The first release's API for batches, in which a worker claims several items at once and runs them in turn."""

import logging
import time
from collections.abc import Callable, Iterable

from django.db import InterfaceError, OperationalError

from fencewatch.compat.protocol import claim_batch, extend_waiting, release_many
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.registration import job_type_table
from fencewatch.workitems.jobs.stores import PayloadStore, payload_store
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Claim, Verb, Write
from fencewatch.workitems.states import Target
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.worker.attempt import ClaimOutcome, carry_out
from fencewatch.workitems.worker.runner import Ran, never, worker_name

log = logging.getLogger(__name__)


def run_batch(
    job: JobType,
    *,
    limit: int | None = None,
    worker: str | None = None,
    store: PayloadStore | None = None,
    using: str = "worker",
    stop: Callable[[], bool] = never,
) -> list[Ran]:
    """Claim up to `job.batch` items and run each to an outcome. Once `stop()` is true, release the unstarted items."""
    size = min(job.batch, limit or job.batch) if job.limits is None else 1  # a limit counts each claim as a start
    job = job_type_table.require(job, using=using)
    store = store or payload_store(using)
    name = worker or worker_name()
    claims = claim_batch(
        job_type=job.name, worker=name, limit=size, fingerprint=job.fingerprint, store=store, using=using
    )
    waiting, ran = Waiting(claims, using=using), []
    while waiting and not stop():
        claim, deadline = waiting.next()
        work = Work(claim, job, store=store, using=using)
        join_batch(work, deadline=deadline, moved_on=waiting.extend)
        try:
            take_turn(work, in_batch=True)
        except OwnershipLost:
            ended = ClaimOutcome.LOST
        else:
            ended = carry_out(work)
        traces.end(work, ended)
        ran.append(Ran(claim=claim, ended=ended))
        waiting.extend()
    return ran + waiting.give_back()


def take_turn(work: Work, *, in_batch: bool) -> None:
    """Raise OwnershipLost if the claim of `work` is lost. With `in_batch`, also record that its handler is starting."""
    work._still_mine()
    if in_batch and work.job.target != Target.D:  # for target type D, `start` and `begin` record this
        work._beat(Write(Verb.HEARTBEAT, work.claim, progress=1))
        work._first_mark = 1


def join_batch(work: Work, *, deadline: float | None, moved_on: Callable[[], None] | None) -> None:
    """Set the lease deadline of `work`, one claim of a worker's batch. Make each of its heartbeats call `moved_on`."""
    extended = work.extended

    def extend_all(heartbeat: Write, *, since: float) -> None:
        extended(heartbeat, since=since)
        if moved_on is not None:
            moved_on()

    work.extended = extend_all  # type: ignore[method-assign]
    work._deadline = work.claim.deadline if deadline is None else deadline


class Waiting:
    """The claims that a worker took together in one batch, and whose handlers have not started yet."""

    def __init__(self, claims: Iterable[Claim], *, using: str) -> None:
        self._using = using
        self._deadlines = {claim: claim.deadline for claim in claims}

    def __bool__(self) -> bool:
        return bool(self._deadlines)

    def next(self) -> tuple[Claim, float]:
        """Remove and return the next unstarted claim of a worker's batch, with the time at which its lease ends."""
        claim = next(iter(self._deadlines))
        return claim, self._deadlines.pop(claim)

    def extend(self) -> None:
        """Extend the unstarted claims' leases once a third of any lease has elapsed. Forget claims that were lost."""
        now = time.monotonic()
        if all(deadline - now > claim.lease_seconds * 2 / 3 for claim, deadline in self._deadlines.items()):
            return
        try:
            held = extend_waiting(list(self._deadlines), using=self._using)
        except (OperationalError, InterfaceError) as error:
            log.warning("waiting claims not extended", exc_info=error)
            return
        self._deadlines = {claim: now + claim.lease_seconds for claim in self._deadlines if claim in held}

    def give_back(self) -> list[Ran]:
        """Release the claims of a worker's batch that have not started. They do not count as attempts."""
        claims, self._deadlines = list(self._deadlines), {}
        states = release_many(claims, waiting=True, using=self._using)
        return [
            Ran(claim=claim, ended=ClaimOutcome.RELEASED if state else ClaimOutcome.LOST)
            for claim, state in zip(claims, states, strict=True)
        ]
