"""A new thread for each call of job code, so that no `threading.local` carries values from one job to the next."""

import faulthandler
import sys
from collections.abc import Callable
from contextvars import copy_context
from threading import Event, Thread, local
from typing import Any

from fencewatch.workitems.jobs import job_connections, open_files

_inherited: list[local] = []
_abandoned: list[Thread] = []


class _Started(Event):
    """A thread's sign that it has started, for which `Thread.start` does not wait.

    The caller would wake up, and compete with the job for the interpreter lock, only to wait again in `join`.
    """

    def wait(self, timeout: float | None = None) -> bool:
        self.set()
        return True


def inherited[L: local](values: L) -> L:
    """Make a fresh thread share the attributes of `values` with its caller, and return `values`."""
    _inherited.append(values)
    return values


def call[T](function: Callable[[], T]) -> T:
    """Call `function` in a new thread, which borrows this thread's connections and context, and wait for its result.

    If a signal's handler interrupts the wait, as the watchdog does, the thread runs on and keeps the connections.
    """
    context, lent = copy_context(), job_connections.used()
    shared = [(values, vars(values)) for values in _inherited]
    ended: dict[str, Any] = {}

    def run() -> None:
        for values, of_caller in shared:
            vars(values).update(of_caller)
        try:
            job_connections.adopt(lent)
            ended["returned"] = context.run(function)
        except BaseException as error:  # noqa: BLE001 - the caller raises it again
            ended["raised"] = error
        for values, of_caller in shared:
            of_caller.update(vars(values))
        ended["kept"] = job_connections.worth_keeping()

    thread = Thread(target=run, name="job", daemon=True)
    if sys.version_info >= (3, 13):  # in Python 3.12, `join` fails until the thread runs
        thread._started = _Started()  # type: ignore[attr-defined]
    try:
        thread.start()
        thread.join()
    finally:
        job_connections.adopt(ended.get("kept", []), instead_of=lent)
        if (thread.ident or thread.is_alive()) and "kept" not in ended:
            _abandoned.append(thread)
            faulthandler.dump_traceback(file=2)
    open_files.after_thread()
    for variable, value in context.items():  # such as Sentry's scope, for the report of an error
        variable.set(value)
    if "raised" in ended:
        raise ended.pop("raised")
    return ended["returned"]  # type: ignore[no-any-return]


def is_any_abandoned() -> bool:
    """Return whether the wait for a thread of this process was interrupted, so that its job may still be running."""
    return bool(_abandoned)
