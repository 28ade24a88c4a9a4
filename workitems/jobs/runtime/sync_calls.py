"""The threads in which async job code runs its synchronous calls, such as those of Django's async ORM."""

from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextvars import Context
from functools import partial
from queue import SimpleQueue
from threading import Thread
from typing import Any, Self, cast

from asgiref.sync import SyncToAsync, ThreadSensitiveContext

from fencewatch.workitems.jobs.runtime import fresh_thread, job_connections, open_files
from fencewatch.workitems.jobs.runtime.raised import ordinary
from fencewatch.workitems.jobs.runtime.run import current_run

type Inbox = SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None]

_current = SyncToAsync.thread_sensitive_context


class JobThread(ThreadSensitiveContext):
    """A context manager that gives the `sync_to_async` calls of one job their own thread, as ASGI does for a request.

    The thread starts at the first call. After the block, it finishes its calls, closes its connections and ends.
    Unlike asgiref's own thread it is a daemon and is never waited for, so a call that hangs does not hold up the worker.

    asgiref looks up the executor of each context in a table of weak references. All instances are equal, so one entry
    serves all jobs, and a job that makes no such call pays for none. That table and the variable for the current context
    are not documented, but asgiref has no other way to choose the thread.
    """

    _inbox: Inbox | None = None
    _last: Future[Any] | None = None
    _is_over = False

    def __eq__(self, other: object) -> bool:
        return isinstance(other, JobThread)

    def __hash__(self) -> int:
        return hash(JobThread)

    @classmethod
    def for_task(cls) -> Self:
        """Return a new instance that serves the rest of the current asyncio task. Call `end` after the job."""
        _current.set(thread := cls())
        return thread

    def __enter__(self) -> Self:
        self._token: Any = _current.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        _current.reset(self._token)
        self._token = None  # it refers to the job's context, which may outlive the job
        self.end()

    @property
    def is_idle(self) -> bool:
        """Return whether the thread has started, and has finished all its calls."""
        return self._last is not None and self._last.done() and not self._last.cancelled()

    def submit[T](self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        """Queue a call for the job's thread."""
        if self._inbox is None:
            inbox: Inbox = SimpleQueue()
            Thread(target=_serve, args=(inbox,), name="job", daemon=True).start()
            self._inbox = inbox
        future: Future[T] = Future()
        self._inbox.put((future, partial(function, *args, **kwargs)))
        self._last = future
        if self._is_over:  # a task has outlived its job, and gets a thread for this one call
            self.end()
        return future

    def end(self) -> None:
        """Let the thread finish its calls and exit."""
        inbox, self._inbox, self._last, self._is_over = self._inbox, None, None, True
        if inbox is not None:
            inbox.put(None)


class _ToJobThread(Executor):
    """The executor that asgiref finds for every JobThread. It passes each call on to that of the calling job."""

    def submit[T](self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        """Queue a call for the thread of the current job."""
        return cast("JobThread", _current.get()).submit(function, *args, **kwargs)


_ANY_JOB = JobThread()
SyncToAsync.context_to_thread_executor[_ANY_JOB] = _ToJobThread()


class FreshThreads(ThreadPoolExecutor):
    """The default executor of the handlers' event loop. Each call gets a fresh thread, and waits only for its job type."""

    def submit[T](self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        """Queue a call, such as one of `asyncio.to_thread`."""
        future: Future[T] = Future()
        call = partial(Context().run, fresh_thread.call, partial(function, *args, **kwargs))
        if (run := current_run.get()) is None:
            super().submit(_resolve, future, call)
        else:
            run.host.in_background(run, partial(_resolve, future, call))
        return future


def _serve(inbox: Inbox) -> None:
    while (asked := inbox.get()) is not None:
        _resolve(*asked)
    job_connections.close_all()
    open_files.after_thread()


def _resolve[T](future: Future[T], call: Callable[[], T]) -> None:
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(_for_future(call))
        except BaseException as error:  # noqa: BLE001 - it is raised again where it is awaited
            future.set_exception(error)
            del future  # the error refers to this frame, and a cycle would keep all that the call has loaded


def _for_future[T](call: Callable[[], T]) -> T:
    """Call `call`, and replace the two exceptions that an asyncio future cannot deliver."""
    try:
        return call()
    except StopIteration as error:
        raise RuntimeError("a function in a thread raised StopIteration") from error
    except GeneratorExit as error:
        raise ordinary(error) from error
