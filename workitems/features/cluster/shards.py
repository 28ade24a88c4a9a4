"""Access to shards: one at a time with `on_shard`, or all concurrently with `query_each`.

A plain Django alias, such as `worker`, connects to the process's own shard. `worker@east` connects to the shard `east`.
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

from fencewatch.workitems.conf import mount
from fencewatch.workitems.conf.databases import MAIN
from fencewatch.workitems.db import own_connections
from fencewatch.workitems.db.current_database import (
    current_shard,
    is_sharded,
    names,
    own_shard,
    shown_name,
    switched_roles,
    this_thread,
)
from fencewatch.workitems.db.own_connections import handler
from fencewatch.workitems.features.cluster import availability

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

SHORT_GRACE_SECONDS = 0.5  # a `grace` for `query_each` that suits fast queries
MAX_THREADS = 64  # per shard; while all are busy, further queries report the shard as slow
IDLE_SECONDS = 30  # after this long, an idle thread exits and closes its connections


def alias(role: str, name: str) -> str:
    """Return the Django alias that connects to the shard `name` as `role`, for example `worker@east`."""
    if name == own_shard() != current_shard():
        raise RuntimeError(f"no alias reaches {name} while on shard {current_shard()}: use on_shard({name!r})")
    return role if name == own_shard() else f"{role}@{name}"


@contextlib.contextmanager
def on_shard(name: str) -> Iterator[None]:
    """Within the block, make this thread's Django aliases, such as `worker`, connect to the shard `name`. Nestable."""
    before = current_shard()
    if name == before:
        yield
        return
    former = {role: connections[role] for role in switched_roles()}
    if before == own_shard():
        this_thread.own = former
    wanted = this_thread.own if name == own_shard() else {role: connections[f"{role}@{name}"] for role in former}
    _rebind_aliases(name, wanted)
    try:
        yield
    finally:
        _rebind_aliases(before, former)


@contextlib.contextmanager
def watched(name: str) -> Iterator[None]:
    """Switch to the shard `name` like `on_shard`, and abort running statements if a health probe of it times out."""
    with on_shard(name), availability.interruptible(name, [connections[role] for role in switched_roles()]):
        yield


def _rebind_aliases(name: str, by_role: dict[str, Any]) -> None:
    this_thread.shard = name
    for role, connection in by_role.items():
        connections[role] = connection


@dataclass(frozen=True)
class ShardResults[Found]:
    """The results of a query by shard, in request order. `missing` says why each remaining shard gave no result."""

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
    """Call `function` on each shard concurrently, and wait at most `seconds` for the results.

    `among` names the shards (default: all); those known to be unreachable are skipped. Once a result satisfies
    `suffices`, the others get at most `grace` more seconds. A call that misses the deadline still runs to completion.
    Raises: whatever `function` raises, except errors from a lost connection or a timeout.
    """
    for own in handler().all(initialized_only=True):
        if own.settings_dict["OPTIONS"].get("pool") and not own.in_atomic_block:
            own.close()  # release it: if every waiting thread kept a connection, the queries would find the pool empty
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
    """The threads that query one shard. Unlike those of ThreadPoolExecutor, they do not block the process's exit."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._tasks = queue.SimpleQueue[Callable[[], None]]()
        self._idle, self._unstarted = threading.Semaphore(0), threading.Semaphore(MAX_THREADS)

    def submit[Found](self, function: Callable[[], Found]) -> Future[Found]:
        future, context = Future[Found](), contextvars.copy_context()
        if not self._idle.acquire(blocking=False):
            if not self._unstarted.acquire(blocking=False):
                future.set_exception(TimeoutError())
                return future
            threading.Thread(target=self._serve, name=f"queries {self._name}", daemon=True).start()
        self._tasks.put(lambda: context.run(self._call, function, future))
        return future

    def _serve(self) -> None:
        while True:
            try:
                self._tasks.get(timeout=IDLE_SECONDS)()
            except queue.Empty:
                if self._idle.acquire(blocking=False):  # otherwise a task is about to arrive
                    break
        self._unstarted.release()
        connections.close_all()

    def _call(self, function: Callable[[], Any], future: Future[Any]) -> None:
        try:
            try:
                with own_connections.using(mount.current.get()), watched(self._name):
                    found = function()
            finally:
                close_old_connections()
                self._idle.release()
        except BaseException as error:  # noqa: BLE001
            future.set_exception(error)
        else:
            future.set_result(found)


_pools: dict[str, _ThreadPool] = {}
