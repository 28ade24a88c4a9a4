"""Tracking of the claims that a worker process holds, including those whose handlers hang."""

import copy
import faulthandler
import logging
import time
from collections import Counter, deque
from collections.abc import Callable, Collection
from functools import partial
from threading import Lock, Thread

from django.db import DatabaseError, InterfaceError, connections

from fencewatch.workitems.db.statements import is_cut_off
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.runtime import cycle, job_connections
from fencewatch.workitems.jobs.runtime.watchdog import GRACE_SECONDS, StoodStill
from fencewatch.workitems.jobs.work import SlotUse, Work
from fencewatch.workitems.protocol import Claim, Verb, Write
from fencewatch.workitems.states import State, Target
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.worker.attempt import ClaimOutcome, handle_error
from fencewatch.workitems.worker.batch_writer import BatchWriter
from fencewatch.workitems.worker.event_loop import Loop
from fencewatch.workitems.worker.final_write import write_late

log = logging.getLogger(__name__)

SPARE_SECONDS = 1.0  # lets the statement timeout fire first, which keeps the connection usable
RETRY_SECONDS = 2.0
_LEVELS = {ClaimOutcome.LOST: logging.WARNING, ClaimOutcome.LEFT: logging.WARNING}


class Claims:
    """The set of claims that this process holds. It calls `ended` once for each, and `hangs` when it gives one up."""

    def __init__(
        self, *, writer: BatchWriter, ended: Callable[[Work, ClaimOutcome], None], hangs: Callable[[Work], None]
    ) -> None:
        self.held: set[Work] = set()
        self.counts: Counter[ClaimOutcome] = Counter()  # of those that have ended
        self.returned: deque[Claim] = deque()  # given back, and not yet known to the engine's search
        self.is_loop_dead = False  # the event loop is blocked, and is not expected to turn again
        self._lock = Lock()
        self._writer, self._ended, self._hangs = writer, ended, hangs
        self._late: set[Work] = set()  # claims whose lease had expired at the last check
        self._settling: dict[Work, float] = {}  # abandoned claims, and when they were abandoned
        self._unwritten: deque[Work] = deque(maxlen=10_000)  # claims whose outcome waits for the database to return
        self._write_at = 0.0

    def add(self, works: Collection[Work]) -> None:
        """Start tracking newly claimed items."""
        with self._lock:
            self.held.update(works)

    def end(self, work: Work, ended: ClaimOutcome) -> None:
        """Stop tracking the claim `work`, and count how it `ended`. Later calls for the same claim are not counted."""
        traces.end(work, ended)
        if ended != ClaimOutcome.COMPLETED:
            item, fence = show(work.claim.op_digest), work.claim.fence
            log.log(_LEVELS.get(ended, logging.INFO), "%s %s under fence %d", item, ended, fence)
        if ended == ClaimOutcome.LEFT and _only_worker_knows(work):
            self._unwritten.append(work)
        with self._lock:
            self._settling.pop(work, None)
            if work not in self.held:
                return
            self.counts[ended] += 1
            self.held.remove(work)
        self._ended(work, ended)

    def watch(self, loop: Loop | None) -> None:
        """Cancel or abandon handlers whose lease has expired. Call this every half second."""
        now = time.monotonic()
        for work, since in tuple(self._settling.items()):
            if now - since > GRACE_SECONDS:
                self.end(work, ClaimOutcome.LEFT)
        if self.is_loop_dead:
            self._leave_loop()
        # After the whole process was paused, every lease may have expired. Each handler gets one more check to notice.
        late = {work for work in tuple(self.held) if work.seconds_left() < -SPARE_SECONDS} - self._settling.keys()
        before, self._late = self._late, late
        for work in late & before:
            is_in_grace = work.seconds_left() > -GRACE_SECONDS
            if work.slot == SlotUse.HELD and work.job.is_async and loop is not None and is_in_grace:
                loop.cancel(work)
            elif work.slot == SlotUse.HELD:
                self._give_up(work)
            elif work.slot == SlotUse.RETURNED and not is_in_grace:
                self.end(work, ClaimOutcome.LEFT)  # the final write is hanging

    def _leave_loop(self) -> None:
        """End the claims of all async handlers. Only those that may have acted are left in doubt."""
        for work in tuple(self.held):
            if not work.job.is_async or work.slot == SlotUse.RETURNED or work in self._settling:
                continue
            if work.has_begun or (work.has_started and work.job.target == Target.D):
                self._give_up(work, hangs=False)
            else:
                self.give_back(work)

    def write_late(self) -> None:
        """Retry writing each outcome whose lease expired during a database outage. Call this every half second."""
        while self._unwritten and time.monotonic() >= self._write_at:
            work = self._unwritten[0]
            try:
                write_late(work)
            except (DatabaseError, InterfaceError) as error:
                if is_cut_off(error):
                    connections[work.using].close()
                    self._write_at = time.monotonic() + RETRY_SECONDS
                    return
                log.error("the database refused the outcome of %s", show(work.claim.op_digest), exc_info=error)
            self._unwritten.popleft()

    def give_back(self, work: Work, *, is_miss: bool = False) -> None:
        """Put a claimed item whose handler has not started back in the queue. `is_miss`: a database has refused it."""
        work.is_lost, work.slot = True, SlotUse.RETURNED
        ended = ClaimOutcome.AWAY if is_miss else ClaimOutcome.RELEASED
        self._writer.ask(Write(Verb.RELEASE, work.claim, waiting=True), partial(self._released, work, ended))

    def _released(self, work: Work, ended: ClaimOutcome, answer: State | Exception) -> None:
        if isinstance(answer, Exception):
            ended = ClaimOutcome.LOST if isinstance(answer, OwnershipLost) else ClaimOutcome.LEFT
        else:
            self.returned.append(work.claim)
        self.end(work, ended)

    def _give_up(self, work: Work, *, hangs: bool = True) -> None:
        """Stop waiting for a hung handler and treat it as timed out. Its thread runs on, but its writes are refused."""
        duplicate = copy.copy(work)
        work.is_lost = True
        with self._lock:
            if work not in self.held:
                return  # it has just ended
            self.held.remove(work)
            self.held.add(duplicate)
            self._settling[duplicate] = time.monotonic()
        self._hangs(work)
        if hangs:
            log.error("the handler of %s does not return; it keeps its slot", show(work.claim.op_digest))
            faulthandler.dump_traceback(file=2)
        Thread(target=self._settle, args=(duplicate,), daemon=True).start()

    def _settle(self, work: Work) -> None:
        ended = ClaimOutcome.LEFT
        try:
            # At target A the transaction locks the item. The server times it out, and a later claim reruns the item.
            if work.job.target != Target.A:
                cycle.begin_attempt(work.run)
                ended = handle_error(StoodStill(), work)
        finally:
            job_connections.close_all()
            self.end(work, ended)


def _only_worker_knows(work: Work) -> bool:
    """Return whether the item's outcome may not have reached the database, and cannot be recovered from the target."""
    if work.unwritten is None or work.unwritten.verb not in (Verb.COMPLETE, Verb.FAIL, Verb.PARK):
        return False
    api = work.job.api
    return work.job.target in (Target.D, Target.F) or (
        api is not None and not (api.drops_repeats and work.call.takes_key)
    )
