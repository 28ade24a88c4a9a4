"""The reconciler, which queries the target about unknown items, on request or on a schedule, and records the verdicts.

Each such query is a reconcile run. No transaction is open during it. If the process dies or stalls, the run expires,
and the next run raises the fence, on the item and at the target, so that the old run's verdict changes nothing.

See docs/start/concepts.md, "Fence the target before the lookup".
"""

import json
import logging
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from typing import Any

from django.db import connections, transaction

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.errors import JobTypesDiffer, OwnershipLost
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs import pauses
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.reconcile import Answer, answer_of, cannot_tell
from fencewatch.workitems.jobs.registration import job_type_table
from fencewatch.workitems.jobs.runtime.cycle import in_empty_context
from fencewatch.workitems.jobs.runtime.watchdog import watchdog
from fencewatch.workitems.jobs.stores import PayloadStore, payload_store
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.mirror.writing.writes import Unreachable, write_through
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State, Target, Verdict
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.worker.runner import never, worker_name

log = logging.getLogger(__name__)


class Landed(StrEnum):
    """What became of an unknown item when a reconcile's verdict was recorded, such as `succeeded` or `redriven`."""

    SUCCEEDED = "succeeded"
    FAILED = "failed"  # the provider refused it permanently
    REDRIVEN = "redriven"
    UNKNOWN = "unknown"  # recorded, and an operator decides
    OVERTAKEN = "overtaken"  # the item has changed, or another run has it: nothing was written


_LANDED = {
    State.SUCCEEDED.value: Landed.SUCCEEDED,
    State.FAILED_TERMINAL.value: Landed.FAILED,
    State.QUEUED.value: Landed.REDRIVEN,
    None: Landed.OVERTAKEN,
}


@dataclass(frozen=True, kw_only=True, slots=True)
class Run:
    """A reconcile run (one lookup of an unknown item) that this process has claimed. `claim` has the item and fence."""

    run_id: int
    owner: str
    claim: Claim


def schedule(job_types: Mapping[str, JobType] | None = None, *, limit: int = 10, using: str = "reconciler") -> int:
    """Queue up to `limit` due automatic lookups of unknown items, for `job_types` or all. Return their number."""
    names = None if job_types is None else list(_reconcilable(job_types, using=using))
    return schedule_for(names, limit=limit, using=using)


def schedule_for(names: list[str] | None, *, limit: int, using: str) -> int:
    """Queue up to `limit` due automatic lookups for the job types with these names, or all. Return their number."""
    step = partial(fetch_value, "SELECT fencewatch.schedule_reconciles(%s, %s)", [limit, names], using=using)
    if not options.ATTACHED_URL:
        return int(step())
    started = 0
    while started < limit and write_through(step, using=using, can_wait=True):  # a mirror starts one at a time
        started += 1
    return started


def take(job_types: Collection[str], *, owner: str, using: str = "reconciler") -> Run | None:
    """Claim the next queued reconcile for these job types. Return None if none waits, or the database is suspended.

    Raises: RuntimeError inside a transaction, because the claim must commit before the target is queried.
    """
    if connections[using].in_atomic_block:
        raise RuntimeError("take() was called inside a transaction; a run must be taken for all to see before it asks.")
    if marks.check_in(using=using):
        return None
    before = time.monotonic()
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT * FROM fencewatch.take_reconcile_run(%s, %s)", [list(job_types), owner])
        names = [column.name for column in cursor.description or ()]
        rows = cursor.fetchall()
    if not rows:
        return None
    row: dict[str, Any] = dict(zip(names, rows[0], strict=True))
    run_id, seconds = row.pop("run_id"), row.pop("seconds")
    row["target"] = Target(row["target"])
    claim = Claim(
        **row,
        worker=owner,
        lease_seconds=seconds,
        must_reconcile=row["window_from"] is not None,
        cleared=False,
        deadline=before + seconds,
    )
    return Run(run_id=run_id, owner=owner, claim=claim)


def carry_out(run: Run, job: JobType, *, store: PayloadStore | None = None, using: str = "reconciler") -> Landed:
    """Carry out the claimed reconcile `run`: call the job type's reconciler under its fence, and record the verdict.

    If the target has seen a higher fence, the verdict is "cannot tell". Raises: django.db.Error if the database is
    unreachable; the run then expires.
    """
    work = Work(run.claim, job, store=store or payload_store(using), using=using)
    work.call.only_asks = True
    return in_empty_context(_carry_out, run, work)


def _carry_out(run: Run, work: Work) -> Landed:
    with traces.reconcile(work) as span:
        answer = _ask(work)
        pauses.begin(work.claim, work.call, using=work.using)
        landed = land(run, answer, using=work.using)
        traces.note(span, verdict=answer.verdict, landed=landed)
    return landed


def _ask(work: Work) -> Answer:
    job = work.job
    if job.reconcile is None:
        return cannot_tell(error="this process has no reconciler for the job type")
    try:
        job_type_table.forget()  # the job type may have just moved to another system
        if job_type_table.require(job, using=work.using) is not job:
            return cannot_tell(error="the job type runs as a Celery task again")
        return watchdog.over(
            partial(answer_of, job.reconcile, work), seconds_left=work.seconds_left, lease=work.claim.lease_seconds
        )
    except OwnershipLost:
        return cannot_tell(error="the target has seen a higher fence")
    except JobTypesDiffer as error:
        log.error("%s", error)
        return cannot_tell(error="the job type's code differs from its row")


def land(run: Run, answer: Answer, *, using: str = "reconciler") -> Landed:
    """Record the verdict of a reconcile run, unless the item has a newer fence, and return what became of the item."""
    code = answer.outcome_code if answer.verdict == Verdict.HAPPENED or answer.is_refusal else None
    parameters = [run.run_id, run.owner, str(answer.verdict), code, json.dumps(dict(answer.evidence))]
    step = partial(fetch_value, "SELECT fencewatch.land_verdict(%s, %s, %s, %s, %s::jsonb)", parameters, using=using)
    try:
        state = write_through(step, using=using, items=[bytes(run.claim.op_digest)], can_wait=True)
    except Unreachable as error:  # no verdict can count then, but a found effect and a count are kept
        log.warning("%s stays as it is: %s", show(run.claim.op_digest), error)
        with transaction.atomic(using=using):
            execute("SELECT set_config('fencewatch.obstacles', 'null', true)", using=using)
            state = step()
    landed = _LANDED.get(state, Landed.UNKNOWN)
    level = logging.ERROR if landed == Landed.FAILED else logging.INFO
    log.log(level, "%s asked: the answer is %s, and the item is %s", show(run.claim.op_digest), answer.verdict, landed)
    return landed


def reconcile_waiting(
    job_types: Mapping[str, JobType], *, seconds: float, stop: Callable[[], bool] = never, using: str = "reconciler"
) -> int:
    """Run waiting reconciles until none is left, `seconds` have passed or `stop` returns true. Return their number.

    Job types are served round-robin, so that one slow target does not delay the others.
    """
    ends_at, asked = time.monotonic() + seconds, 0
    eligible = _reconcilable(job_types, using=using)
    while eligible and not stop() and time.monotonic() < ends_at:
        run = take(eligible, owner=worker_name(), using=using)
        if run is None:
            break
        job = eligible.pop(run.claim.job_type)
        eligible[job.name] = job  # it goes to the end of the order
        carry_out(run, job, using=using)
        asked += 1
    return asked


def _reconcilable(job_types: Mapping[str, JobType], *, using: str) -> dict[str, JobType]:
    asks = {name: job for name, job in job_types.items() if job.reconcile is not None}
    return {name: job for name, job in job_type_table.matching(asks, using=using).items() if job is asks[name]}
