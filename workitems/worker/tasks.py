"""Tasks: wake-ups for workers. They carry no data; the work table says what is due.

If a wake-up is lost, the next beat replaces it. If it comes twice, the second one finds nothing due. So it is
acknowledged early, never repeated and has no result, and a process that cannot reach the broker goes on without it.
"""

import logging
import random
import time
from collections.abc import Callable
from threading import Lock

from django.db import connections, transaction

from fencewatch.compat.names import restore
from fencewatch.workitems import protocol
from fencewatch.workitems.conf import options, wake_ups
from fencewatch.workitems.jobs import registry
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.worker import payload_checker, reconciler
from fencewatch.workitems.worker.claim_cursor import ClaimCursor, Throttle
from fencewatch.workitems.worker.runner import never, work_until_idle

log = logging.getLogger(__name__)

BROKER_REST_SECONDS = 5.0  # after a failure, so that enqueuing does not wait for a broker
SWEEP_ROWS = 1_000
SWEEP_ROUNDS = 20
SLOW_SWEEP_SECONDS = 0.15  # a sweep that finds nothing takes so long only under an old snapshot (claim_cursor.py)

_cursor = ClaimCursor()
_sweeps = Throttle()

# The process that runs the worker sets this: whether it was asked to end.
shutting_down: Callable[[], bool] = never
# It may also count the items that this process has ended.
count_ended: Callable[[int], None] | None = None


class Publisher:
    """Sends the wake-ups of one task, and counts those that it could not send."""

    def __init__(self, task: str) -> None:
        self.unsent = 0
        self._task = task
        self._paused_until = 0.0
        self._lock = Lock()

    def __call__(self) -> None:
        with self._lock:
            resting = wake_ups.send is None or time.monotonic() < self._paused_until
            self.unsent += resting
        if wake_ups.send is None or resting:
            return
        try:
            wake_ups.send(self._task)
        except Exception as error:  # noqa: BLE001 - whatever a broker's driver raises, the commit is done
            with self._lock:
                self.unsent += 1
                self._paused_until = time.monotonic() + BROKER_REST_SECONDS
            log.warning("wake-up not sent; the next beat finds the work (%s)", type(error).__name__)


publish = Publisher("wake")
publish_reconcile = Publisher("reconcile")
publish_check = Publisher("check")


def wake_on_commit(*, using: str = "worker") -> None:
    """Wake a worker after the transaction on `using` has committed; at once if none is open.

    Never raises and never waits long. Without a broker, the next beat finds the work.
    """
    transaction.on_commit(publish, using=using, robust=True)


def ask_on_commit(*, using: str = "default") -> None:
    """Wake a reconciler after the transaction on `using` has committed. Beat does so too, some seconds later."""
    transaction.on_commit(publish_reconcile, using=using, robust=True)


def check_on_commit(*, using: str = "default") -> None:
    """Wake a process that checks payloads after the transaction on `using` has committed. Beat does so too."""
    transaction.on_commit(publish_check, using=using, robust=True)


def _shuffled() -> dict[str, JobType]:
    """All job types in random order, so that processes which start together begin with different ones."""
    job_types = list(registry.job_types().values())
    random.shuffle(job_types)
    return {job.name: job for job in job_types}


def wake() -> None:
    """Work until nothing is due, the time is used up or the process is to end.

    Tasks have no time limit: the engine follows the leases of running claims.
    """
    connections["worker"].close_if_unusable_or_obsolete()
    try:
        counted = work_until_idle(
            _shuffled().values(),
            seconds=options.WAKE_BUDGET_SECONDS,
            concurrency=options.WORKER_CONCURRENCY,
            lookout=_cursor,
            stop=lambda: shutting_down(),
        )
    except Exception as error:
        # Most often the database cannot be reached. This is not raised, because Celery would print the message, which
        # may quote a row.
        log.error("wake-up ended early", exc_info=error)
        connections["worker"].close()  # a handler may have changed this session, such as its search_path
        return
    if counted:
        if count_ended is not None:
            count_ended(counted.total())
        log.info("woke: %s", ", ".join(f"{count} {ended}" for ended, count in sorted(counted.items())))


def sweep() -> None:
    """Move on items whose lease and attempts are used up. Two sweeps may run at once."""
    if _sweeps.seconds > SLOW_SWEEP_SECONDS and _sweeps.is_throttled():
        return
    connections["keeper"].close_if_unusable_or_obsolete()
    try:
        connections["keeper"].ensure_connection()
        for _ in range(SWEEP_ROUNDS):
            started = time.monotonic()
            swept = protocol.sweep(limit=SWEEP_ROWS, using="keeper")
            moved = swept.queued + swept.failed_terminal + swept.unknown
            _sweeps.took(0.0 if moved else time.monotonic() - started)
            if moved:
                log.info("swept: %d queued, %d failed, %d unknown", swept.queued, swept.failed_terminal, swept.unknown)
            if moved < SWEEP_ROWS or shutting_down():
                return
    except Exception as error:
        log.error("sweep ended early", exc_info=error)


def reconcile() -> None:
    """Start the reconcile runs that are due, and carry out waiting ones. If the task dies, its run expires."""
    connections["reconciler"].close_if_unusable_or_obsolete()
    try:
        reconciler.schedule(registry.job_types())
        asked = reconciler.reconcile_waiting(
            _shuffled(), seconds=options.WAKE_BUDGET_SECONDS, stop=lambda: shutting_down()
        )
    except Exception as error:
        log.error("reconciling ended early", exc_info=error)
        return
    if asked:
        log.info("asked for %d reconciles", asked)


def check() -> None:
    """Start the checks of payloads that are due, and carry out waiting ones. If the task dies, its check expires."""
    connections["reconciler"].close_if_unusable_or_obsolete()
    try:
        payload_checker.schedule(registry.job_types())
        checked = payload_checker.check_waiting(
            registry.job_types(), seconds=options.WAKE_BUDGET_SECONDS, stop=lambda: shutting_down()
        )
    except Exception as error:
        log.error("checking ended early", exc_info=error)
        return
    if checked:
        log.info("looked at %d payloads", checked)


class SideWork:
    """Reconciles and checks after a wake-up for work, at most once in a few seconds.

    While a target is slow, all processes that have the code of its job type are busy. Processes without that code then
    get the wake-ups for reconciles, but cannot ask. Yet at such a time most items are unknown.
    """

    def __init__(self) -> None:
        self._done_at = time.monotonic()

    def do_if_due(self) -> None:
        """Do this work, unless this process did so a moment ago."""
        if time.monotonic() - self._done_at < options.RECONCILE_EVERY_SECONDS or shutting_down():
            return
        reconcile()
        check()
        self._done_at = time.monotonic()


side_work = SideWork()

restore(__name__)  # the names of format 1
