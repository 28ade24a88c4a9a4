"""A new thread for each call of job code, so that no `threading.local` carries values from one job to the next."""

import faulthandler
from collections.abc import Callable
from contextvars import copy_context
from threading import Thread
from typing import Any

from fencewatch.workitems.jobs.runtime import job_connections, open_files

_abandoned: list[Thread] = []


def call[T](function: Callable[[], T]) -> T:
    """Call `function` in a new thread with this thread's context, close its connections, and return its result.

    If a signal's handler interrupts the wait, as the watchdog does, the thread runs on.
    """
    context = copy_context()
    ended: dict[str, Any] = {}

    def run() -> None:
        try:
            try:
                ended["returned"] = context.run(function)
            finally:
                job_connections.close_all()
        except BaseException as error:  # noqa: BLE001 - the caller raises it again
            ended["raised"] = error

    thread = Thread(target=run, name="job", daemon=True)
    try:
        thread.start()
        thread.join()
    finally:
        if thread.ident and not ended:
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
