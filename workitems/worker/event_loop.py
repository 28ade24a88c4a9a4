"""Concurrent execution of `async def` handlers on an event loop in its own thread."""

import asyncio
import logging
import sys
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextvars import Context, copy_context
from functools import partial
from types import MethodType
from typing import Any

from asgiref.sync import sync_to_async

from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs import cycle
from fencewatch.workitems.jobs.async_work import AsyncWork, event_loop
from fencewatch.workitems.jobs.threads import RETURNED, SLOTS
from fencewatch.workitems.jobs.watchdog import StoodStill
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import State, Target
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.worker.attempt import outcome, reconcile_first, settle
from fencewatch.workitems.worker.batch_writer import BatchWriter, Reply
from fencewatch.workitems.worker.budget import BudgetedThreads, Run, budget, current_run
from fencewatch.workitems.worker.final_write import ClaimOutcome, ends_as, write
from fencewatch.workitems.worker.needs import need_of

log = logging.getLogger(__name__)

# While the loop is busy, another thread waits this long for the GIL, several times for each claim or batch of writes.
# With Python's 5 ms, PostgreSQL would stand idle meanwhile.
SWITCH_SECONDS = 0.001


class Loop:
    """A scheduler for up to `slots` async handlers at once. Any thread may call `ended` with a claim's outcome."""

    def __init__(self, *, slots: int, writer: BatchWriter, ended: Callable[[Work, ClaimOutcome], None]) -> None:
        sys.setswitchinterval(min(sys.getswitchinterval(), SWITCH_SECONDS))
        self._loop = event_loop()
        self._free = slots
        self._writer = writer
        # for blocking steps: lookups, error handling, large payloads
        self._blocking = BudgetedThreads[Callable[[], None]](slots=8, run=lambda task: task())
        self._ended = ended
        self._waiting: deque[Work] = deque()
        self._first: deque[Work] = deque()
        self._reserve = 0
        self._tasks: dict[Work, asyncio.Task[None]] = {}
        self._answers: deque[tuple[asyncio.Future[Any], Any]] = deque()
        self._is_called = self._is_in_burst = False
        self._bound_ask, self._bound_reply = self._ask, self._reply  # once, and not for each job

    def add(self, works: Sequence[Work], *, first: bool = False, reserve: int = 0) -> None:
        """Queue claimed items, whose handlers start as slots become free. Call this from outside the event loop.

        With `first` they pass the waiting items, and may use the `reserve`: the slots that the others leave free.
        """
        self._loop.call_soon_threadsafe(self._add, works, first, reserve)

    def _add(self, works: Sequence[Work], first: bool, reserve: int) -> None:
        (self._first if first else self._waiting).extend(works)
        self._reserve = reserve
        self._fill()

    def drain(self) -> list[Work]:
        """Remove and return the queued items whose handlers have not started."""
        works = asyncio.run_coroutine_threadsafe(self._drain(), self._loop)
        try:
            return works.result(timeout=5)
        except TimeoutError:  # a handler blocks the loop
            works.cancel()
            return []

    async def _drain(self) -> list[Work]:
        works = [*self._first, *self._waiting]
        self._first.clear()
        self._waiting.clear()
        return works

    def cancel(self, work: Work) -> None:
        """Cancel the async handler that is running the item `work`, by raising CancelledError in it once."""
        self._loop.call_soon_threadsafe(self._cancel, work)

    def _cancel(self, work: Work) -> None:
        task = self._tasks.pop(work, None)
        if task is not None:
            task.cancel()

    def close(self, *, waits: bool) -> None:
        """Stop the threads that do blocking work for this event loop. With `waits`, block until they have exited."""
        self._blocking.close(waits=waits)

    def _fill(self) -> None:
        while self._free > 0 if self._first else self._waiting and self._free > self._reserve:
            work = (self._first or self._waiting).popleft()
            if work.is_lost:  # it is back in the queue
                continue
            self._free -= 1
            task = asyncio.Task(self._run(work), loop=self._loop, context=Context(), eager_start=True)
            if not task.done():
                self._tasks[work] = task

    async def _run(self, work: Work) -> None:
        """Process one claimed item with an async handler, and report how the claim ended.

        Every coroutine and object between here and the handler costs each job time and memory, so there are few.
        """
        ended: ClaimOutcome | None = ClaimOutcome.LEFT
        work.slot = next(SLOTS)
        claim = work.claim
        try:
            with traces.attempt(work):
                try:
                    if claim.must_reconcile or claim.cleared:
                        reconciled = await self._in_thread(reconcile_first, work)
                        if reconciled is not None:
                            ended = reconciled
                            return
                    if claim.payload is None:
                        await self._in_thread(getattr, work, "payload")
                    _ = work.payload
                    current_run.set(run := Run((work,)))  # for the rest of this task
                    try:
                        last = outcome(work, await cycle.run_async(self._start, work))
                    finally:
                        run.end()
                except asyncio.CancelledError:
                    ended = await self._in_thread(settle, StoodStill(), work)
                except Exception as error:  # noqa: BLE001 - `settle` handles every kind of failure
                    ended = await self._in_thread(settle, error, work)
                else:
                    if work.is_lost or last.verb != Verb.COMPLETE:
                        ended = await self._in_thread(write, work, last)
                    else:
                        traces.outcome(work, last.outcome_code)
                        work.slot = RETURNED  # the slot is free for another handler
                        self._queue(last, partial(self._written, work, last))
                        ended = None  # the batch writer reports it
        except BaseException as error:
            log.error("%s of %s ended its task", show(claim.op_digest), work.job.name, exc_info=error)
        finally:
            self._tasks.pop(work, None)
            self._free += 1
            if self._free <= self._reserve + 1 and (self._waiting or self._first):
                self._loop.call_soon(self._fill)
            if ended is not None:
                self._ended(work, ended)

    def _start(self, work: Work) -> Awaitable[object]:
        job = work.job
        if need_of(job).is_expected or job.target == Target.D or not job.reach.is_only_work:
            return self._start_in_thread(work)
        work.start()
        return self._call(work)

    async def _start_in_thread(self, work: Work) -> object:
        if need_of(work.job).is_expected:
            await sync_to_async(_admit_and_start)(work)  # in the thread that will run the job's queries
        else:
            await self._in_thread(work.start)  # it writes to the database
        return await self._call(work)

    def _call(self, work: Work) -> Awaitable[object]:
        handler: Callable[[AsyncWork], Awaitable[object]] = work.job.handler
        return handler(AsyncWork(work, self._bound_ask))

    def _written(self, work: Work, last: Write, answer: State | Exception) -> None:
        if not isinstance(answer, Exception):
            self._ended(work, ends_as(last))
            return
        if isinstance(answer, OwnershipLost):
            work.is_lost = True
        else:
            log.warning("outcome of %s not written yet", show(work.claim.op_digest), exc_info=answer)

        def write_again() -> None:
            ended = ClaimOutcome.LEFT
            try:
                ended = write(work, last)
            finally:
                self._ended(work, ended)

        self._blocking.add([write_again])

    async def _in_thread[**P, T](self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        future = self._loop.create_future()

        def call() -> None:
            try:
                self._reply(future, function(*args, **kwargs))
            except BaseException as error:  # noqa: BLE001 - it is raised again where it is awaited
                self._reply(future, error if isinstance(error, Exception) else RuntimeError(type(error).__name__))

        self._blocking.add([partial(copy_context().run, call)])
        result: T = await future
        return result

    def _ask(self, asked: Write) -> asyncio.Future[State]:
        answer: asyncio.Future[State] = asyncio.Future(loop=self._loop)
        self._queue(asked, MethodType(self._bound_reply, answer))  # a closure is five objects
        return answer

    def _queue(self, asked: Write, reply: Reply) -> None:
        """Queue a write. Those of one iteration of the loop share a statement, whose fixed cost is that of 50 rows."""
        if not self._is_in_burst and (self._waiting or len(self._tasks) > 1):  # other jobs may write too
            self._is_in_burst = True
            self._writer.burst_is_over.clear()
            self._loop.call_soon(self._end_burst)
        self._writer.ask(asked, reply)

    def _end_burst(self) -> None:
        self._is_in_burst = False
        self._writer.burst_is_over.set()

    def _reply(self, future: asyncio.Future[Any], answer: Any) -> None:
        """Resolve a future from another thread. Results that arrive together share one wakeup of the loop."""
        self._answers.append((future, answer))
        if not self._is_called:
            self._is_called = True
            self._loop.call_soon_threadsafe(self._deliver)

    def _deliver(self) -> None:
        self._is_called = False
        while self._answers:
            future, answer = self._answers.popleft()
            if future.done():
                continue
            if isinstance(answer, Exception):
                future.set_exception(answer)
            else:
                future.set_result(answer)


def _admit_and_start(work: Work) -> None:
    budget.admit()
    work.start()
