"""Child processes of jobs: they get the signal handling of a plain Python process, and never act as the worker."""

import os
import signal
import sys
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from threading import local
from typing import Any, NoReturn

_PLAIN: dict[int, Any] = {
    signal.SIGINT: signal.default_int_handler,
    signal.SIGTERM: signal.SIG_DFL,
    signal.SIGALRM: signal.SIG_DFL,
}
_forking = local()


@cache
def reset_signals_at_fork() -> None:
    """Make forked children drop this process's handlers of SIGINT, SIGTERM and SIGALRM. Call this when a worker starts.

    Otherwise a child would ignore `terminate()`, and leaving a `multiprocessing.Pool` would hang.
    """
    os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_reset)


def call[A, T](function: Callable[[A], T], argument: A) -> T:
    """Call job code. If it forks, end the child when it leaves that code, before it can write the item's outcome."""
    pid = os.getpid()
    try:
        returned = function(argument)
    except BaseException as error:
        if os.getpid() != pid:
            _exit(error)
        raise
    if os.getpid() != pid:
        _exit(SystemExit())
    return returned


def _exit(error: BaseException) -> NoReturn:
    """End this process with the status that Python gives for `error`, but without closing the parent's connections."""
    status = error.code or 0 if isinstance(error, SystemExit) else None
    with suppress(Exception):
        if not isinstance(status, int):
            traceback.print_exception(error)
        sys.stdout.flush()
        sys.stderr.flush()
    os._exit(status & 0xFF if isinstance(status, int) else 1)


def _block() -> None:
    # Python drops a signal that reaches the child before `_reset`. A blocked one waits.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _PLAIN)


def _unblock() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _reset() -> None:
    for number, handler in _PLAIN.items():
        signal.signal(number, handler)
    _unblock()
