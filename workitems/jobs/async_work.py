"""AsyncWork: what an `async def` handler gets for one claim."""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Mapping
from threading import Lock, Thread
from types import TracebackType
from typing import Any, Self

from django.db import connections

from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.jobs.api_call import Calls
from fencewatch.workitems.jobs.work import Work, meaning_of
from fencewatch.workitems.protocol import Claim, Write
from fencewatch.workitems.states import State
from fencewatch.workitems.telemetry import traces

type AsyncHandler = Callable[[AsyncWork], Awaitable[str]]

_loops: dict[int, asyncio.AbstractEventLoop] = {}  # by process
_starting = Lock()


class AsyncWork(Calls):
    """One claim, as its `async def` handler sees it. It is like `Work`, but what writes to the database is awaited.

    After `OwnershipLost`, stop at once and repeat nothing. Do not block the event loop: other handlers run in it too.
    """

    __slots__ = ("_ask", "_beating", "_work")

    def __init__(self, work: Work, ask: Callable[[Write], Awaitable[State]]) -> None:
        self._work = work
        self._ask = ask
        self._beating = asyncio.Lock()

    def __repr__(self) -> str:
        return f"<AsyncWork {self._work.claim!r}>"

    @property
    def sync(self) -> Work:
        """The same claim, for code that waits for nothing."""
        return self._work

    @property
    def claim(self) -> Claim:
        """The claim itself."""
        return self._work.claim

    @property
    def tenant_id(self) -> str:
        """The raw tenant id. It is for the target, never for a log."""
        return self._work.claim.tenant_id

    @property
    def operation_id(self) -> str:
        """The raw operation id. It is for the target, never for a log."""
        return self._work.claim.operation_id

    @property
    def fence(self) -> int:
        """The number that each write at the target has to carry."""
        return self._work.claim.fence

    @property
    def identity_key(self) -> str:
        """See `Work.identity_key`."""
        return self._work.identity_key

    @property
    def key(self) -> str:
        """See `Work.key`."""
        return self._work.key

    def _call_api(self, way: str, /, *arguments: Any, **options: Any) -> Any:
        self._work.call.is_asked = True
        return getattr(self._work.api, f"{way}_async")(self, *arguments, **options)

    @property
    def payload(self) -> Mapping[str, Any]:
        """The parsed payload, which was checked before the handler started."""
        return self._work.payload

    def seconds_left(self) -> float:
        """The rest of the lease on this host's monotonic clock."""
        return self._work.seconds_left()

    async def begin(self) -> None:
        """Stamp in the database that an outside effect may start now. See `Work.begin`."""
        await self._own(self._work.next_stamp())

    async def heartbeat(self, progress: int) -> bool:
        """Extend the lease because work moved on. See `Work.heartbeat`."""
        async with self._beating:  # of two heartbeats at once, the database would take only one
            write = self._work.next_heartbeat(progress)
            if write is None:
                return False
            before = time.monotonic()
            await self._own(write)
            self._work.extended(write, since=before)
        return True

    def effect(self) -> "Effect":
        """`async with work.effect():` stamps `begin`, then runs the block, which acts at the target.

        See `Work.effect` for what becomes of exceptions.
        """
        return Effect(self)

    async def refer_to(self, reference: str) -> None:
        """Keep what the provider calls the effect, such as `re_3PqX`. See `Work.refer_to`."""
        noted = self._work.noted
        with noted.only_logged():
            await self._ask(noted.write(reference))

    async def _own(self, write: Write) -> None:
        try:
            await self._ask(write)
        except OwnershipLost:
            self._work.lose(write.verb)
            raise
        if self._work.is_lost:  # the claim was given up while this waited
            raise OwnershipLost


def run(handler: AsyncHandler, work: Work) -> str:
    """Run an `async def` handler, and wait for it in this thread."""

    def send(write: Write) -> State:
        try:
            return work.send(write)
        finally:
            connections.close_all()

    async def handle() -> str:
        return await handler(AsyncWork(work, lambda write: asyncio.to_thread(send, write)))

    result = asyncio.run_coroutine_threadsafe(handle(), event_loop())
    try:
        return result.result()
    finally:
        result.cancel()  # if the watchdog ended this wait


def event_loop() -> asyncio.AbstractEventLoop:
    """The loop of all `async def` handlers in this process.

    There is only one, since clients that handlers share, such as those of httpx, keep connections that belong to it.
    """
    pid = os.getpid()
    with _starting:
        if pid not in _loops:
            _loops.clear()  # those of a parent process do not run here
            _loops[pid] = asyncio.new_event_loop()
            Thread(target=_loops[pid].run_forever, name="handlers", daemon=True).start()
        return _loops[pid]


class Effect:
    """The block of `AsyncWork.effect`."""

    __slots__ = ("_span", "_work")

    def __init__(self, work: AsyncWork) -> None:
        self._work = work

    async def __aenter__(self) -> Self:
        await self._work.begin()
        self._span = traces.effect(self._work.sync)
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
