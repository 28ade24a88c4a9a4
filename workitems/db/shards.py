"""How a process reaches several databases: one at a time with `inside`, or all side by side with `ask_each`.

The ordinary aliases, such as `worker`, lead to the process's own database. `worker@east` leads to another one.
"""

import contextlib
import contextvars
import queue
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass
from typing import Any, Literal

from django.db import InterfaceError, OperationalError, close_old_connections, connections
from psycopg.errors import LockNotAvailable, QueryCanceled

from fencewatch.workitems.conf.databases import MAIN, NAME_KEY
from fencewatch.workitems.db import availability

__all__ = [
    "MAIN",
    "ShardResults",
    "alias",
    "current_shard",
    "is_sharded",
    "names",
    "on_shard",
    "query_each",
    "shown_name",
    "watched",
]

SHORT_GRACE_SECONDS = 0.5  # a `grace` for questions that take no time
MAX_THREADS = 64  # for each database; with so many open questions it counts as slow
IDLE_SECONDS = 30  # after which a thread ends, with its connections

_thread = threading.local()


def names() -> tuple[str, ...]:
    """All databases, the main one first."""
    return tuple(dict.fromkeys([MAIN, *sorted(one.get(NAME_KEY, MAIN) for one in connections.settings.values())]))


def is_sharded() -> bool:
    """Whether there is more than the main database."""
    return len(names()) > 1


def current_shard() -> str:
    """The database to which the ordinary aliases lead in this thread."""
    return getattr(_thread, "shard", "") or _own()


def shown_name() -> str:
    """What pages call the database of this thread: nothing, if it is the only one."""
    return current_shard() if is_sharded() else ""


def alias(role: str, name: str) -> str:
    """The alias of a role, such as `worker`, in this database."""
    if name == _own() != current_shard():
        raise RuntimeError(f"no alias reaches {name} while on shard {current_shard()}: use on_shard({name!r})")
    return role if name == _own() else f"{role}@{name}"


@contextlib.contextmanager
def on_shard(name: str) -> Iterator[None]:
    """In this thread, let all ordinary aliases lead to this database. It can be nested."""
    before = current_shard()
    if name == before:
        yield
        return
    former = {role: connections[role] for role in _roles()}
    if before == _own():
        _thread.own = former
    wanted = _thread.own if name == _own() else {role: connections[f"{role}@{name}"] for role in former}
    _rebind_aliases(name, wanted)
    try:
        yield
    finally:
        _rebind_aliases(before, former)


@contextlib.contextmanager
def watched(name: str) -> Iterator[None]:
    """As `inside`. A statement ends with an error as soon as this process finds that the database is silent."""
    with on_shard(name), availability.interruptible(name, [connections[role] for role in _roles()]):
        yield


def _rebind_aliases(name: str, by_role: dict[str, Any]) -> None:
    _thread.shard = name
    for role, connection in by_role.items():
        connections[role] = connection


def _roles() -> list[str]:
    return sorted(
        {key.partition("@")[0] for key, one in connections.settings.items() if "@" in key and NAME_KEY in one}
    )


def _own() -> str:
    return next((str(connections.settings[role].get(NAME_KEY, MAIN)) for role in _roles()), MAIN)


@dataclass(frozen=True)
class ShardResults[Found]:
    """What each database answered, and why the others did not. Both are in the order in which they were named."""

    found: dict[str, Found]
    missing: dict[str, Literal["slow", "away"]]


def query_each[Found](
    function: Callable[[], Found],
    *,
    seconds: float,
    among: Iterable[str] | None = None,
    grace: float | None = None,
    suffices: Callable[[Found], bool] = lambda _: True,
) -> ShardResults[Found]:
    """Call a function inside each database, side by side, and wait for at most `seconds`.

    `grace`: how long to wait for the others after the first answer that `suffices`. A database that is known to be away
    is not asked. A function that is too late still runs to its end.

    Raises: what the function raises, unless a lost connection or a time limit caused it.
    """
    for own in connections.all(initialized_only=True):
        if own.settings_dict["OPTIONS"].get("pool") and not own.in_atomic_block:
            own.close()  # back into the pool: if all who wait kept one, none would be left to answer them
    wanted = tuple(names() if among is None else among)
    futures = {
        name: _pools.setdefault(name, _ThreadPool(name)).submit(function)
        for name in wanted
        if not availability.is_unreachable(name)
    }
    until, waiting = time.monotonic() + seconds, set(futures.values())
    while waiting and time.monotonic() < until:
        done, waiting = wait(waiting, timeout=until - time.monotonic(), return_when=FIRST_COMPLETED)
        if grace is not None and any(not one.exception() and suffices(one.result()) for one in done):
            until = min(until, time.monotonic() + grace)
    results = ShardResults[Found]({}, {})
    for name in wanted:
        try:
            if name in futures:
                results.found[name] = futures[name].result(timeout=0)
            else:
                results.missing[name] = "away"
        except (TimeoutError, OperationalError, InterfaceError) as error:
            is_slow = isinstance(error, TimeoutError) or isinstance(error.__cause__, QueryCanceled | LockNotAvailable)
            results.missing[name] = "slow" if is_slow else "away"
            availability.start_probe(name, lost_connection=not is_slow)
    return results


class _ThreadPool:
    """The threads that ask one database. Unlike those of an executor, they do not keep the process from ending."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._tasks = queue.SimpleQueue[tuple[Callable[[], Any], Future[Any]]]()
        self._idle, self._unstarted = threading.Semaphore(0), threading.Semaphore(MAX_THREADS)

    def submit[Found](self, function: Callable[[], Found]) -> Future[Found]:
        future, context = Future[Found](), contextvars.copy_context()
        if not self._idle.acquire(blocking=False):
            if not self._unstarted.acquire(blocking=False):
                future.set_exception(TimeoutError())
                return future
            threading.Thread(target=self._serve, name=f"queries {self._name}", daemon=True).start()
        self._tasks.put((lambda: context.run(function), future))
        return future

    def _serve(self) -> None:
        while True:
            try:
                self._call(*self._tasks.get(timeout=IDLE_SECONDS))
            except queue.Empty:
                if self._idle.acquire(blocking=False):  # otherwise a question is on its way
                    break
        self._unstarted.release()
        connections.close_all()

    def _call(self, function: Callable[[], Any], future: Future[Any]) -> None:
        try:
            try:
                with watched(self._name):
                    found = function()
            finally:
                close_old_connections()
                self._idle.release()
        except BaseException as error:  # noqa: BLE001
            future.set_exception(error)
        else:
            future.set_result(found)


_pools: dict[str, _ThreadPool] = {}
