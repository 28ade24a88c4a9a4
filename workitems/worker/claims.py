"""Claims: those that a worker process holds, how each of them ends, and what becomes of handlers that hang."""

import copy
import faulthandler
import logging
import time
from collections import deque
from collections.abc import Collection
from functools import partial
from threading import Lock, Thread

from django.db import DatabaseError, InterfaceError, connections

from fencewatch.workitems.db.statements import is_cut_off
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.threads import RETURNED
from fencewatch.workitems.jobs.watchdog import GRACE_SECONDS, StoodStill
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import State, Target
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.worker.attempt import ClaimOutcome, settle
from fencewatch.workitems.worker.batch_writer import BatchWriter
from fencewatch.workitems.worker.event_loop import Loop
from fencewatch.workitems.worker.final_write import write_late
from fencewatch.workitems.worker.lane import Lane
from fencewatch.workitems.worker.wakeup import Wakeup

log = logging.getLogger(__name__)

SPARE_SECONDS = 1.0  # the database ends a slow statement first, and the connection stays usable
RETRY_SECONDS = 2.0
_LEVELS = {ClaimOutcome.LOST: logging.WARNING, ClaimOutcome.LEFT: logging.WARNING}


class Claims:
    """The main thread adds claims, and the threads of handlers end them."""

    def __init__(self, *, writer: BatchWriter, wakeup: Wakeup) -> None:
        self.held: set[Work] = set()
        self.notify_at = -1  # the bell rings when no more claims than this are held
        self._writer = writer
        self._wakeup = wakeup
        self._lane_of: dict[str, Lane] = {}
        self._counting = Lock()
        self._late: set[Work] = set()  # whose lease had run out at the last look
        self._settling: dict[Work, float] = {}  # claims that were given up, and when
        self._stuck: set[Work] = set()  # handlers that were given up, and still run
        self._unwritten: deque[Work] = deque(maxlen=10_000)  # whose outcome waits for the database
        self._write_at = 0.0

    def add(self, lane: Lane, works: Collection[Work]) -> None:
        """Hold these claims of one job type."""
        with self._counting:
            self._lane_of[lane.job.name] = lane
            self.held.update(works)
            lane.held += len(works)

    def end(self, work: Work, ended: ClaimOutcome) -> None:
        """Note how a claim ended. Whatever comes later about it changes nothing."""
        traces.end(work, ended)
        if ended != ClaimOutcome.COMPLETED:
            item, fence = show(work.claim.op_digest), work.claim.fence
            log.log(_LEVELS.get(ended, logging.INFO), "%s %s under fence %d", item, ended, fence)
        if ended == ClaimOutcome.LEFT and _only_worker_knows(work):
            self._unwritten.append(work)
        with self._counting:
            self._stuck.discard(work)
            self._settling.pop(work, None)
            if work in self.held:
                self.held.remove(work)
                self._lane_of[work.job.name].count(ended)
        if len(self.held) <= self.notify_at:
            self.notify_at = -1
            self._wakeup.notify()

    @property
    def stuck_slots(self) -> int:
        """How many slots are taken by handlers that were given up."""
        return len({work.slot for work in tuple(self._stuck)})

    def watch(self, loop: Loop | None) -> None:
        """Give up handlers whose lease ran out without progress. Call this every half a second."""
        now = time.monotonic()
        for work, since in tuple(self._settling.items()):
            if now - since > GRACE_SECONDS:
                self.end(work, ClaimOutcome.LEFT)
        # After a pause of the whole process, every lease may have run out. So each handler gets a moment to notice.
        late = {work for work in tuple(self.held) if work.seconds_left() < -SPARE_SECONDS} - self._settling.keys()
        before, self._late = self._late, late
        for work in late & before:
            if work.slot == 0:  # it waits for a slot in vain
                self.give_back(work)
            elif work.slot > 0 and work.job.is_async and loop is not None and work.seconds_left() > -GRACE_SECONDS:
                loop.cancel(work)
            elif work.slot > 0:
                self._give_up(work)
            elif work.seconds_left() < -GRACE_SECONDS:
                self.end(work, ClaimOutcome.LEFT)  # the database does not answer

    def write_late(self) -> None:
        """Write the outcomes that did not reach the database within their lease. Call this every half a second."""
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

    def give_back(self, work: Work) -> None:
        """Release an item whose handler has not started."""
        work.is_lost, work.slot = True, RETURNED
        self._writer.ask(Write(Verb.RELEASE, work.claim, waiting=True), partial(self._released, work))

    def _released(self, work: Work, answer: State | Exception) -> None:
        is_lost = isinstance(answer, OwnershipLost)
        self.end(
            work,
            ClaimOutcome.LOST
            if is_lost
            else ClaimOutcome.LEFT
            if isinstance(answer, Exception)
            else ClaimOutcome.RELEASED,
        )

    def _give_up(self, work: Work) -> None:
        """Settle a claim whose handler does not return. The handler keeps its slot, and can write nothing any more."""
        duplicate = copy.copy(work)
        work.is_lost = True
        with self._counting:
            if work not in self.held:
                return  # it has just ended
            self.held.remove(work)
            self.held.add(duplicate)
            self._settling[duplicate] = time.monotonic()
            self._stuck.add(work)
        log.error("the handler of %s does not return; it keeps its slot", show(work.claim.op_digest))
        faulthandler.dump_traceback(file=2)  # where each thread is in the code
        Thread(target=self._settle, args=(duplicate,), daemon=True).start()

    def _settle(self, work: Work) -> None:
        ended = ClaimOutcome.LEFT
        try:
            # The transaction of type A holds the item. The server ends it, and a later claim runs the item again.
            if work.job.target != Target.A:
                ended = settle(StoodStill(), work)
        finally:
            self.end(work, ended)
            connections.close_all()


def _only_worker_knows(work: Work) -> bool:
    """True for the outcome of a call that may be missing in the database, and that no look-up will find."""
    if work.unwritten is None or work.unwritten.verb not in (Verb.COMPLETE, Verb.FAIL, Verb.PARK):
        return False
    api = work.job.api
    return work.job.target in (Target.D, Target.F) or (api is not None and not api.drops_repeats)
