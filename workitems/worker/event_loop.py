"""Concurrent execution of `async def` handlers on an event loop in its own thread."""

import asyncio
import logging
import sys
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextvars import Context, copy_context
from functools import partial
from operator import attrgetter
from typing import Any

from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.async_work import AsyncWork, event_loop
from fencewatch.workitems.jobs.runtime import cycle
from fencewatch.workitems.jobs.runtime.run import Run
from fencewatch.workitems.jobs.runtime.watchdog import StoodStill
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Write
from fencewatch.workitems.states import State, Target
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.worker.attempt import handle_error, last_write_for, reconcile_first, reserve_connections
from fencewatch.workitems.worker.batch_writer import BatchWriter
from fencewatch.workitems.worker.final_write import ClaimOutcome, LastWrites, write

log = logging.getLogger(__name__)

# While the loop is busy, another thread waits this long for the GIL, several times for each claim or batch of writes.
# With Python's 5 ms, PostgreSQL would stand idle meanwhile.
SWITCH_SECONDS = 0.001


class Loop:
    """The runner of an engine's async handlers. It reports each run to `finish`, and then soon calls `dispatch`.

    `in_thread` runs the blocking steps of an item, such as a lookup.
    """

    def __init__(
        self,
        writer: BatchWriter,
        last_writes: LastWrites,
        in_thread: Callable[[Work, Callable[[], object]], None],
        finish: Callable[[Run, Iterable[tuple[Work, ClaimOutcome]]], None],
        dispatch: Callable[[], None],
    ) -> None:
        sys.setswitchinterval(min(sys.getswitchinterval(), SWITCH_SECONDS))
        self._loop = event_loop()
        self._writer, self._last_writes, self._submit = writer, last_writes, in_thread
        self._finish, self._dispatch = finish, dispatch
        self._tasks: dict[Work, asyncio.Task[None]] = {}
        self._answers: deque[tuple[asyncio.Future[Any], Any]] = deque()
        self._is_called = self._is_in_burst = False

    def start(self, runs: Sequence[Run]) -> None:
        """Start the handlers of these runs. Any thread may call this."""
        self._loop.call_soon_threadsafe(self._start_all, runs, context=Context())

    def _start_all(self, runs: Sequence[Run]) -> None:
        cycle.begin_attempt(runs[0])  # in this callback's empty context, which each task gets a copy of
        for run in runs:
            task = asyncio.Task(self._run(run), loop=self._loop, context=copy_context(), eager_start=True)
            if not task.done():
                self._tasks[run.works[0]] = task

    def cancel(self, work: Work) -> None:
        """Cancel the async handler that is running the item `work`, by raising CancelledError in it once."""
        self._loop.call_soon_threadsafe(self._cancel, work)

    def _cancel(self, work: Work) -> None:
        task = self._tasks.pop(work, None)
        if task is not None:
            task.cancel()

    async def _run(self, run: Run) -> None:
        (work,) = run.works
        ended: list[tuple[Work, ClaimOutcome]] = []
        try:
            if run.start():
                ended = [(work, ClaimOutcome.LEFT)]
                with traces.attempt(work):
                    ended = [(work, await self._attempt(work))]
        except BaseException as error:
            log.error("%s of %s ended its task", show(work.claim.op_digest), work.job.name, exc_info=error)
        finally:
            self._tasks.pop(work, None)
            self._begin_burst()
            self._finish(run, ended)

    async def _attempt(self, work: Work) -> ClaimOutcome:
        """Process one claimed item, and return how the claim ended."""
        try:
            may_have_acted = work.claim.must_reconcile or work.claim.cleared
            if may_have_acted and (reconciled := await self._in_thread(work, reconcile_first)) is not None:
                return reconciled
            if work.claim.payload is None:
                await self._in_thread(work, attrgetter("payload"))
            _ = work.payload
            last = last_write_for(work, await cycle.run_async(self._start, work))
        except asyncio.CancelledError:
            self._tasks.pop(work, None)  # after an interrupt, a cancellation may still be on its way
            return await self._in_thread(work, partial(handle_error, StoodStill()))
        except Exception as error:  # noqa: BLE001 - `handle_error` handles every kind of failure
            return await self._in_thread(work, partial(handle_error, error))
        self._begin_burst()
        if self._last_writes.take(work, last):
            return ClaimOutcome.COMPLETED
        return await self._in_thread(work, partial(write, last=last))

    def _start(self, work: Work) -> Awaitable[object]:
        job, run = work.job, work.run
        if (run is not None and run.host.has_connection(run)) or job.target == Target.D or not job.reach.is_only_work:
            return self._start_in_thread(work)
        work.start()
        return self._call(work)

    async def _start_in_thread(self, work: Work) -> object:
        await self._in_thread(work, _admit_and_start)  # either may wait for the database
        return await self._call(work)

    def _call(self, work: Work) -> Awaitable[object]:
        handler: Callable[[AsyncWork], Awaitable[object]] = work.job.handler
        return handler(AsyncWork(work, self._ask))

    async def _in_thread[T](self, work: Work, function: Callable[[Work], T]) -> T:
        future = self._loop.create_future()

        def call() -> None:
            try:
                self._reply(future, function(work))
            except BaseException as error:  # noqa: BLE001 - it is raised again where it is awaited
                self._reply(future, error if isinstance(error, Exception) else RuntimeError(type(error).__name__))

        self._submit(work, partial(copy_context().run, call))
        result: T = await future
        return result

    def _ask(self, asked: Write) -> asyncio.Future[State]:
        answer: asyncio.Future[State] = self._loop.create_future()
        self._begin_burst()
        self._writer.ask(asked, partial(self._reply, answer))
        return answer

    def _begin_burst(self) -> None:
        """Let the writes of this iteration of the loop share a statement, and its free slots one plan."""
        if not self._is_in_burst:
            self._is_in_burst = True
            self._writer.burst_is_over.clear()
            self._loop.call_soon(self._end_burst, context=Context())

    def _end_burst(self) -> None:
        self._is_in_burst = False
        self._writer.burst_is_over.set()
        self._dispatch()

    def _reply(self, future: asyncio.Future[Any], answer: Any) -> None:
        """Resolve a future from another thread. Results that arrive together share one wakeup of the loop."""
        self._answers.append((future, answer))
        if not self._is_called:
            self._is_called = True
            self._loop.call_soon_threadsafe(self._deliver, context=Context())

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
    reserve_connections(work)
    work.start()
