"""The context object of `async def` handlers, and the event loop that runs them."""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from datetime import datetime
from threading import Lock, Thread
from types import TracebackType
from typing import Any, Self

from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.jobs.api_call import BaseWork
from fencewatch.workitems.jobs.runtime import cycle
from fencewatch.workitems.jobs.runtime.sync_calls import FreshThreads
from fencewatch.workitems.jobs.work import Work, meaning_of
from fencewatch.workitems.protocol import Write
from fencewatch.workitems.states import State
from fencewatch.workitems.telemetry import traces

type AsyncHandler = Callable[[AsyncWork], Awaitable[str]]

_loops: dict[int, asyncio.AbstractEventLoop] = {}  # by process id
_starting = Lock()


class AsyncWork(BaseWork):
    """The context of an `async def` handler for one claim. It mirrors `Work`, but database writes are awaited.

    After `OwnershipLost`, stop at once and retry nothing. Do not block the event loop, which other handlers share.
    """

    __slots__ = ("_ask", "_beating", "_work", "claim")

    def __init__(self, work: Work, ask: Callable[[Write], Awaitable[State]]) -> None:
        self.claim = work.claim
        self._work = work
        self._ask = ask
        self._beating: asyncio.Lock | None = None

    def __repr__(self) -> str:
        return f"<AsyncWork {self.claim!r}>"

    @property
    def sync(self) -> Work:
        """Return the synchronous `Work` that this object wraps, for synchronous code that does not block."""
        return self._work

    def _call_api(self, way: str, /, *arguments: Any, **options: Any) -> Any:
        self._work.call.is_asked = True
        return getattr(self._work.api, f"{way}_async")(self, *arguments, **options)

    @property
    def key(self) -> str:
        """Return the `key` that this job was enqueued with. Keys are per job type, so a follow-up job may reuse it."""
        return self._work.key

    @property
    def scheduled_at(self) -> datetime | None:
        """Return the scheduled time of a periodic job's item, in the job's time zone. None: its key is no such time."""
        return self._work.scheduled_at

    @property
    def payload(self) -> Mapping[str, Any]:
        """Return the parsed payload, which was validated before the handler started."""
        return self._work.payload

    def seconds_left(self) -> float:
        """Return the seconds until the lease expires, by this host's monotonic clock."""
        return self._work.seconds_left()

    async def begin(self) -> None:
        """Record in the database that an external effect may start now. See `Work.begin`."""
        await self._own(self._work.next_stamp())

    async def heartbeat(self, progress: int) -> bool:
        """Report progress and extend the lease. See `Work.heartbeat`."""
        self._beating = self._beating or asyncio.Lock()
        async with self._beating:  # the database would accept only one of two concurrent heartbeats
            write = self._work.next_heartbeat(progress)
            if write is None:
                return False
            before = time.monotonic()
            await self._own(write)
            self._work.extended(write, since=before)
        return True

    def effect(self) -> Effect:
        """Return an async context manager that calls `begin` before the external effect. See `Work.effect`."""
        return Effect(self)

    async def refer_to(self, reference: str) -> None:
        """Record the provider's id for the effect, such as `re_3PqX`. See `Work.refer_to`."""
        noted = self._work.noted
        with noted.only_logged():
            await self._ask(noted.write(reference))

    async def _own(self, write: Write) -> None:
        try:
            await self._ask(write)
        except OwnershipLost:
            self._work.lose(write.verb)
            raise
        if self._work.is_lost:  # the worker abandoned the claim during the write
            raise OwnershipLost


def run(handler: AsyncHandler, work: Work) -> str:
    """Run an `async def` handler on the shared event loop, and block this thread until it returns."""

    given = AsyncWork(work, lambda write: asyncio.to_thread(work.send, write))
    result = asyncio.run_coroutine_threadsafe(cycle.run_async(lambda _: handler(given), work), event_loop())
    try:
        return result.result()
    finally:
        result.cancel()  # in case the watchdog interrupted the wait


def event_loop() -> asyncio.AbstractEventLoop:
    """Return the process-wide event loop for `async def` handlers, starting it if needed.

    There is only one, because shared clients such as httpx's keep connections that are bound to a loop.
    """
    pid = os.getpid()
    with _starting:
        if pid not in _loops:
            _loops.clear()  # a loop inherited through fork is not running
            _loops[pid] = asyncio.new_event_loop()
            _loops[pid].set_default_executor(FreshThreads(thread_name_prefix="asyncio"))
            Thread(target=_run_for_ever, args=(_loops[pid],), name="handlers", daemon=True).start()
        return _loops[pid]


def _run_for_ever(loop: asyncio.AbstractEventLoop) -> None:
    """Run the loop that all handlers share, and resume it if one stops it, as `sys.exit()` in any task does."""
    while not loop.is_closed():
        with suppress(SystemExit, KeyboardInterrupt):
            loop.run_forever()


class Effect:
    """The async context manager around a handler's external effect. `AsyncWork.effect` returns it."""

    __slots__ = ("_span", "_work")

    def __init__(self, work: AsyncWork) -> None:
        self._work = work

    async def __aenter__(self) -> Self:
        work = self._work._work
        await self._work._own(work.next_stamp())
        self._span = traces.effect(work)
        self._span.__enter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._span.__exit__(kind, error, traceback)
        if isinstance(error, Exception):
            meant = meaning_of(error, self._work._work)
            if meant is not error:
                raise meant from error
