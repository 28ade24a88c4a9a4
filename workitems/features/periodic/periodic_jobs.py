"""The enqueueing of periodic jobs, which every worker does for the job types that it runs. See periodic_jobs.sql."""

import json
import logging
import random
import time
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from itertools import batched
from threading import Event, Thread

from django.db import connections

from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.errors import LivesElsewhere, UnknownTenant
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.periodic.schedule_history import ScheduleHistory, Skip, SkipReason
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.producer import Call, ask, submit
from fencewatch.workitems.jobs.registration.cron_spellings import seconds_warning
from fencewatch.workitems.jobs.schedule import key_of
from fencewatch.workitems.states import Target
from fencewatch.workitems.worker.fork_lock import ForkLock

log = logging.getLogger(__name__)

POLL_SECONDS = 10.0  # at most, so that the end of a hold and a tenant's arrival are noticed
RETRY_SECONDS = 1.0
LOG_SECONDS = 60.0
TENANTS_AT_ONCE = 50
_NEVER = datetime.min.replace(tzinfo=UTC)  # before every scheduled time
_POLL = """
    SELECT clock, since IS NOT NULL, timeline_since, problem
      FROM fencewatch.poll_schedule(%b::text, %b::text[], %b::text[])
"""
_PROGRESS = "SELECT changes::text, closed_until, handled_until FROM fencewatch.schedule_progress(%b::text)"
_UNSCHEDULED = "SELECT fencewatch.unscheduled_tenants(%b::text, %b::text[], %b::text[], %b::timestamptz, %b::text, %b)"
_NOTE = "SELECT fencewatch.note_scheduled(%b::text, %b::timestamptz)"
_HANDLED = "SELECT fencewatch.note_handled(%b::text, %b::text[], %b::timestamptz, %b::timestamptz, %b::text::jsonb)"
_PROBLEMS = {
    "tenant_needed": '%s is not enqueued, because there is not exactly one tenant. Add cron_tenants="all", or a list.',
    "unknown_tenant": "%s names a tenant in cron_tenants that does not exist. It runs for the others.",
}


class PeriodicJob:
    """A job type with a schedule, and how far this process has enqueued it."""

    def __init__(self, job: JobType, *, using: str = "worker") -> None:
        assert job.schedule is not None
        self.job, self._schedule, self._using = job, job.schedule, using
        self._fingerprints = [definition.fingerprint for definition in job.definitions]
        self._named = list(job.schedule.tenants) if isinstance(job.schedule.tenants, tuple) else None
        self._done_until: datetime | None = None
        self._problem: str | None = None
        self._was_refused = False  # for a tenant in a hand-over to another shard, which may yet be given up

    def enqueue_due(self) -> float:
        """Enqueue the times that are due by the database's clock. Return the seconds until this should be called again."""
        (state,) = ask(_POLL, [self.job.name, self._fingerprints, self._named], using=self._using)
        polled_at = time.monotonic()
        now, may_enqueue, timeline_since, problem = state
        if problem not in (None, self._problem):
            log.error(_PROBLEMS[problem], self.job.name)
        self._problem = problem
        if may_enqueue and problem != "tenant_needed":
            # A failover or a restore may have lost an item that has acted. At targets A and E, a repeat is safe.
            self._catch_up(now, lost_until=None if self.job.target in (Target.A, Target.E) else timeline_since)
        following = self._schedule.next_after(now)
        seconds = POLL_SECONDS if following is None else min(POLL_SECONDS, (following - now).total_seconds())
        return seconds - (time.monotonic() - polled_at)

    def _catch_up(self, now: datetime, *, lost_until: datetime | None) -> None:
        """Enqueue the due times, and then report all others since the last time that was enqueued or reported."""
        ((changes, closed_until, handled_until),) = ask(_PROGRESS, [self.job.name], using=self._using)
        history = ScheduleHistory(self._schedule, json.loads(changes or "[]"), now=now)
        # Until a deploy closes it, a time that was handled is offered again: a tenant may have moved here without it.
        after = closed_until and handled_until and min(closed_until, handled_until)
        if self._done_until is not None:
            after = max(self._done_until - timedelta(seconds=1), after or _NEVER)
        due = [at for at in history.due(after=after) if at > (lost_until or _NEVER)]
        if not self._enqueue_times(due):
            return
        due = [at for at in due if at > (handled_until or _NEVER)]
        left_out, is_complete = history.left_out(after=handled_until, due=due)
        if not due and not left_out:
            return
        by_reason: dict[SkipReason, list[datetime]] = {}
        for at in left_out:
            if self._unscheduled(at, self._named):  # a user, or a worker of another scope, may have enqueued it
                reason = SkipReason.MISSED if history.is_shared(at) else SkipReason.CHANGED
                by_reason.setdefault(SkipReason.FAILOVER if at <= (lost_until or _NEVER) else reason, []).append(at)
        skips = [
            Skip(reason=reason, first=times[0], last=times[-1], count=len(times), is_exact=is_complete)
            for reason, times in sorted(by_reason.items(), key=lambda pair: pair[1][-1])
        ]
        self._report(skips, seen=handled_until, until=max(due + left_out))

    def _report(self, skips: list[Skip], *, seen: datetime | None, until: datetime) -> None:
        """Record the progress and the skipped times. Of several workers, the one whose write succeeds logs them."""
        rows = json.dumps([skip.row for skip in skips]) if skips else None
        if not ask(_HANDLED, [self.job.name, self._fingerprints, seen, until, rows], using=self._using)[0][0]:
            return
        for skip in skips:
            times = key_of(skip.last)
            if skip.first < skip.last:
                times += f" and back to {key_of(skip.first)} ({skip.count}{'' if skip.is_exact else ' or more'} times)"
            log.warning(
                "%s is not enqueued for %s, because %s. To run a time that did not run, enqueue the job with that time"
                " as its key.",
                *(self.job.name, times, skip.explanation),
            )

    def _enqueue_times(self, times: list[datetime]) -> bool:
        """Enqueue times, oldest first. Return False if this worker may no longer do that."""
        for at in times:
            if at > (self._done_until or _NEVER):
                if not self._enqueue(at, only_moved=False):
                    return False
                ask(_NOTE, [self.job.name, at], using=self._using)
                self._done_until = at
                if self._was_refused:
                    log.warning(
                        "%s is not enqueued for %s for a tenant that is moving to another shard. After the move, that"
                        " tenant gets only the latest time.",
                        *(self.job.name, key_of(at)),
                    )
            elif at == times[-1] and shards.is_sharded():  # a tenant may have been between two shards at that time
                self._enqueue(at, only_moved=not self._was_refused)
        return True

    def _unscheduled(self, at: datetime, among: list[str] | None, *, only_moved: bool = False) -> list[str] | None:
        """Return the tenants for which this run is not enqueued yet, or None if this worker may no longer do that."""
        parameters = [self.job.name, self._fingerprints, among, at, key_of(at), only_moved]
        return ask(_UNSCHEDULED, parameters, using=self._using)[0][0]  # type: ignore[no-any-return]

    def _enqueue(self, at: datetime, *, only_moved: bool) -> bool:
        """Enqueue the run at `at` for the tenants that lack it. Return False if this worker may no longer do that."""
        tenants = self._unscheduled(at, self._named, only_moved=only_moved)
        if tenants is None:
            return False
        call = Call(
            operation_id=f"{self.job.name}/{key_of(at)}",
            job_type=self.job.name,
            body=self._schedule.body,
            former_names=self.job.former_names,
            defaults=self.job.defaults,
        )
        was_refused = False
        random.shuffle(tenants)  # with the second look below, workers share many tenants among them
        for number, some in enumerate(batched(tenants, TENANTS_AT_ONCE)):
            left = self._unscheduled(at, list(some), only_moved=only_moved) if number else list(some)
            if left is None:
                return False
            for tenant in left:
                try:
                    submit([call], tenant=tenant, using=self._using)
                except LivesElsewhere:
                    was_refused = True
                except UnknownTenant:  # its erasure has just begun
                    pass
        self._was_refused = was_refused
        return True


class Timer(Thread):
    """A thread that enqueues periodic jobs at their times. It is connected to the database only while it does that."""

    def __init__(self, jobs: Iterable[JobType], *, using: str = "worker") -> None:
        super().__init__(name="periodic jobs", daemon=True)
        periodic = [(job, job.schedule) for job in jobs if job.schedule is not None and not job.is_former_name]
        periodic.sort(key=lambda pair: pair[1].tenants == "all")  # these may take long
        for job, schedule in periodic:
            if warning := seconds_warning(schedule):
                log.warning("%s: %s", job.name, warning)
        self._due_at = {PeriodicJob(job, using=using): 0.0 for job, _ in periodic}
        self._using = using
        self._logged_at: dict[PeriodicJob, float] = {}
        self._stopped = Event()
        self._busy = ForkLock()

    @property
    def is_needed(self) -> bool:
        """Return whether any of the job types is periodic."""
        return bool(self._due_at)

    def start(self, *, in_forking_process: bool = False) -> None:
        """Start the thread if it is needed. With `in_forking_process`, a fork waits until the thread has no connection."""
        if not self.is_needed:
            return
        if in_forking_process:
            self._busy.delay_forks()
        super().start()

    def stop(self) -> None:
        """Enqueue no more scheduled times."""
        self._stopped.set()

    def run(self) -> None:
        """Enqueue each periodic job whenever it is due, until `stop` is called."""
        while not self._stopped.wait(min(self._due_at.values()) - time.monotonic()):
            with self._busy:
                for periodic, due_at in self._due_at.items():
                    if due_at <= time.monotonic():
                        self._due_at[periodic] = self._try(periodic) + time.monotonic()
                connections.close_all()

    def _try(self, periodic: PeriodicJob) -> float:
        try:
            marks.check_in(using=self._using, advance=False)  # a restored database suspends itself
            return periodic.enqueue_due()
        except Exception as error:
            if time.monotonic() - self._logged_at.get(periodic, -LOG_SECONDS) >= LOG_SECONDS:
                self._logged_at[periodic] = time.monotonic()
                log.error("%s could not be enqueued; this worker tries again", periodic.job.name, exc_info=error)
            connections.close_all()
            return RETRY_SECONDS
