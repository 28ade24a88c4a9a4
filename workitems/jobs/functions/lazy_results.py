"""Completion of the work that a job function returned instead of doing it: coroutines, generators and futures.

A decorator can hide that a function is `async def`, so the return value decides, not the function's kind.
"""

import asyncio
import inspect
import threading
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from contextlib import AsyncContextDecorator, ContextDecorator, contextmanager
from functools import partial
from types import AsyncGeneratorType, GeneratorType
from typing import Any

from fencewatch.workitems.errors import BadHandler
from fencewatch.workitems.jobs import async_work
from fencewatch.workitems.jobs.functions import dropped_calls
from fencewatch.workitems.states import Target

_BLOCKING = (GeneratorType, map, filter, Future)
_AWAITED = ("_call_api", "begin", "heartbeat", "effect", "refer_to")  # the methods in which AsyncWork differs from Work


def is_async(function: object) -> bool:
    """Return whether calling `function` plainly gives a coroutine or an async generator."""
    return inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function)


def finish(result: Any, work: Any) -> Any:
    """Run a synchronous job's return value to its end, and return its final value.

    Awaitables run on the worker's event loop. Raise BadHandler if the result cannot be run.
    """
    while result is not None:
        if inspect.isawaitable(result) or isinstance(result, AsyncGeneratorType):
            return _on_event_loop(result, work)
        if isinstance(result, Future):
            result = result.result()
        elif isinstance(result, _BLOCKING):
            steps = _Steps(result)
            for step in steps:
                finish(step, work)
            result = steps.value
        else:
            for part in _parts(result):
                finish(part, work)
            break
    return result


async def finish_async(result: Any) -> Any:
    """Run an `async def` job's coroutine to its end, and likewise whatever it returns. Return the final value."""
    while result is not None:
        if inspect.isawaitable(result):
            result = await result
        elif isinstance(result, AsyncGeneratorType):
            async for step in result:
                await finish_async(step)
            return None
        elif isinstance(result, Future):
            result = asyncio.wrap_future(result)
        elif isinstance(result, _BLOCKING):
            steps = _Steps(result)
            for step in steps:
                await finish_async(step)
            result = steps.value
        else:
            for part in _parts(result):
                await finish_async(part)
            break
    return result


class _Steps:
    """An iterable over a lazy iterator's values that keeps a generator's return value."""

    def __init__(self, iterator: Any) -> None:
        self._iterator = iterator
        self.value: Any = None

    def __iter__(self) -> Iterator[Any]:
        self.value = yield from self._iterator


def _parts(result: Any) -> list[object]:
    """Return the unfinished members of a returned list, such as `[send(to) for to in users]` with an async `send`."""
    if isinstance(result, ContextDecorator | AsyncContextDecorator):
        raise BadHandler("the function returned a context manager, so its code has not run; remove @contextmanager.")
    members = result if type(result) in (list, tuple, set) else ()
    return [part for part in members if isinstance(part, (Awaitable, AsyncGeneratorType, *_BLOCKING))]


def _on_event_loop(result: Any, work: Any) -> Any:
    if work.job.target == Target.A:
        if inspect.iscoroutine(result):
            result.close()
        raise BadHandler(
            "a same_database job returned an awaitable, but its transaction belongs to one thread; write it with `def`,"
            " not `async def`."
        )

    async def handle(awaited: async_work.AsyncWork) -> Any:
        with _acting_as(awaited, work):
            return await finish_async(result)

    return async_work.run(handle, work)


@contextmanager
def _acting_as(awaited: async_work.AsyncWork, work: Any) -> Iterator[None]:
    """Make the methods of `work` awaitable on the event loop, since the coroutine was created with this `Work`."""
    thread = threading.get_ident()

    def call(name: str, /, *arguments: Any, **options: Any) -> Any:
        if threading.get_ident() == thread:
            return getattr(awaited, name)(*arguments, **options)
        return getattr(type(work), name)(work, *arguments, **options)

    vars(work).update({name: partial(call, name) for name in _AWAITED})
    try:
        yield
    finally:
        for name in _AWAITED:
            del vars(work)[name]


def finishing(function: Callable[..., Any]) -> Callable[..., Any]:
    """Return a function that calls the job `function` and finishes its result. It is awaitable if the job is async."""
    watch = dropped_calls.watch(function)

    def call(work: Any, /, **arguments: Any) -> Any:
        check = watch() if watch else None
        result = finish(function(work, **arguments), work)
        return check(result) if check else result

    def call_async(work: Any, /, **arguments: Any) -> Awaitable[Any]:
        return finish_async(function(work, **arguments))

    async def call_async_watched(work: Any, /, **arguments: Any) -> Any:
        assert watch is not None
        check = watch()
        return check(await call_async(work, **arguments))

    if is_async(function):
        return call_async_watched if watch else call_async
    return call
