"""Compensation for delays that the worker causes: an item's lease does not run down while it is held up.

An item is held up while it waits for a connection, and while another job blocks the event loop or the interpreter. It
gets back that time and one margin, never a fresh lease, and no progress is reported. So a job that hangs, or that blocks
the others, still loses its lease. A paused process is not compensated, because others have to take its items over.
"""

import logging
import time
from collections import Counter
from contextlib import suppress
from functools import partial
from threading import Event, Thread

from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.async_work import event_loop
from fencewatch.workitems.jobs.runtime import cycle
from fencewatch.workitems.jobs.runtime.watchdog import GRACE_SECONDS
from fencewatch.workitems.jobs.work import SlotUse, Work
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import State, Target
from fencewatch.workitems.worker.batch_writer import BatchWriter
from fencewatch.workitems.worker.blocked_loop import LoopWatch, place_in
from fencewatch.workitems.worker.claims import Claims

log = logging.getLogger(__name__)

SAMPLE_SECONDS = 0.05  # each turn of the loop costs its jobs up to this much, so that even a slow loop ends a hung job
SETTLE_SECONDS = 0.25
SHORTEST_SECONDS = 0.15  # less delay than this within SETTLE_SECONDS is normal
MARGIN_SECONDS = 1.0  # for the time that it takes to notice a delay and to extend the lease
STALL_SECONDS = 1.0  # a sample this late means that the process was paused, or that one thread kept the GIL
STALL_CPU_SECONDS = 0.25  # a paused process uses less
_HAS_THREAD_CLOCKS = hasattr(time, "pthread_getcpuclockid")


class Delays(Thread):
    """A thread that measures how long the worker holds up each item, and extends its lease by that time."""

    def __init__(self, *, claims: Claims, writer: BatchWriter) -> None:
        super().__init__(name="delays", daemon=True)
        self._claims, self._writer = claims, writer
        self._stopped = Event()
        self._loop: LoopWatch | None = None
        self._blocked: Counter[Work | None] = Counter()  # seconds since the last settlement, by who blocked the loop
        self._owed: dict[Work, float] = {}
        self._extending: set[Work] = set()
        self._interrupted: object = self  # the last blocker that was interrupted
        self._logged: set[str] = set()

    @property
    def is_loop_blocked(self) -> bool:
        """Return whether the event loop stands still, so that it could not start another handler."""
        return self._loop is not None and self._loop.is_blocked

    def watch_loop(self) -> None:
        """Start watching the event loop. Call this before its first handler starts."""
        self._loop = LoopWatch(event_loop())

    def stop(self) -> None:
        """End this thread, and wait for it."""
        self._stopped.set()
        self.join()

    def run(self) -> None:
        """Take samples and extend leases until `stop` is called."""
        sampled_at = settled_at = time.monotonic()
        cpu, unsettled = time.process_time(), 0.0
        while not self._stopped.wait(SAMPLE_SECONDS if self._claims.held else SETTLE_SECONDS):
            now, cpu_before, cpu = time.monotonic(), cpu, time.process_time()
            seconds, sampled_at = now - sampled_at, now
            is_stall = seconds > STALL_SECONDS
            if not self._claims.held or (is_stall and cpu - cpu_before < STALL_CPU_SECONDS):
                continue
            try:
                unsettled += seconds
                if not (is_stall and self._after_stall(seconds, cpu - cpu_before)):
                    self._sample_loop(seconds, is_late=is_stall)
                if now - settled_at >= SETTLE_SECONDS:
                    self._settle(unsettled)
                    settled_at, unsettled = now, 0.0
            except Exception:  # without this thread, delays would cost leases
                log.exception("the worker could not measure its delays")

    def _sample_loop(self, seconds: float, *, is_late: bool) -> None:
        loop = self._loop
        if loop is None or self._claims.is_loop_dead or not loop.sample(seconds, is_late=is_late):
            return
        blocker, lasted = loop.blocker, loop.blocker_seconds
        self._blocked[blocker] += seconds  # type: ignore[assignment]
        if lasted <= GRACE_SECONDS:
            return
        if blocker is None:  # it has no lease, so it gets the longest
            overdue = lasted - max((work.claim.lease_seconds for work in tuple(self._claims.held)), default=0)
        else:
            overdue = min(lasted, -blocker.seconds_left())
        if overdue > 2 * GRACE_SECONDS:
            log.error("the event loop stays blocked, so this worker gives up its async jobs and exits")
            self._claims.is_loop_dead = True
        elif overdue > GRACE_SECONDS and self._interrupted is not blocker:
            self._interrupted = blocker
            loop.interrupt()

    def _after_stall(self, seconds: float, cpu: float) -> bool:
        """Compensate the others after one job has kept the GIL. Return whether that job is a synchronous one."""
        used: dict[int, float] = {}
        threads = cycle.running.copy()
        for thread, (_, clock) in threads.items():
            with suppress(OSError):  # the thread has ended
                used[thread] = time.clock_gettime(clock)
        thread = max(used, key=used.__getitem__, default=0)
        hogs = threads[thread][0] if used.get(thread, 0) >= cpu / 2 else ()
        for work in tuple(self._claims.held) if _HAS_THREAD_CLOCKS else ():
            if work not in hogs and _waits_since(work) is None and (hogs or not work.job.is_async):
                self._owe(work, seconds)
        if hogs and hogs[0].job.name not in self._logged and (place := place_in(thread)):
            self._logged.add(hogs[0].job.name)
            log.warning(
                "%s of %s kept Python's interpreter lock (GIL) for %.1f seconds near %s:%d in %s, so the whole worker"
                " stood still. Run that call in a child process.",
                *(show(hogs[0].claim.op_digest), hogs[0].job.name, seconds, *place),
            )
        return bool(hogs)

    def _settle(self, seconds: float) -> None:
        """Add up the delays of the last `seconds`, and extend the leases that need it."""
        now, held = time.monotonic(), self._claims.held
        waiting = {work: since for work in tuple(held) if (since := _waits_since(work)) is not None}
        for work, since in waiting.items():
            self._owe(work, min(seconds, now - since))
        if (blocked := self._blocked.total()) >= SHORTEST_SECONDS:
            for work in tuple(held):
                if work.job.is_async and work not in waiting:
                    self._owe(work, blocked - self._blocked[work])
        self._blocked.clear()
        self._owed = {work: owed for work, owed in self._owed.items() if work in held}
        for work, owed in self._owed.items():
            if owed >= SHORTEST_SECONDS and work.seconds_left() < work.claim.lease_seconds * 2 / 3:
                self._extend(work)

    def _owe(self, work: Work, seconds: float) -> None:
        if seconds >= SHORTEST_SECONDS:
            # A lease that has run out is owed more, but unused time must not pile up.
            maximum = work.claim.lease_seconds + max(0.0, -work.seconds_left())
            self._owed[work] = min(self._owed.get(work, MARGIN_SECONDS) + seconds, maximum)

    def _extend(self, work: Work) -> None:
        if work.is_lost or work.slot == SlotUse.RETURNED or work in self._extending:
            return
        now, left = time.monotonic(), work.seconds_left()
        seconds = min(left + self._owed[work], work.claim.lease_seconds)
        if seconds <= 0:
            return
        self._owed[work] -= seconds - left
        if work.job.target == Target.A and work.has_started:  # its row lock prevents a takeover, and this write too
            work.lasts_until(now + seconds)
            return
        self._extending.add(work)
        self._writer.ask(Write(Verb.EXTEND, work.claim, seconds=seconds), partial(self._extended, work, now + seconds))

    def _extended(self, work: Work, deadline: float, answer: State | Exception) -> None:
        if not isinstance(answer, Exception):
            work.lasts_until(deadline)
        self._extending.discard(work)


def _waits_since(work: Work) -> float | None:
    """Return since when an item has been waiting for a connection, if it is."""
    run = work.run
    return None if run is None else run.waits_since
