"""The translation of whatever job code raises into an exception that the worker can decide on."""

import signal
import traceback
from collections.abc import Iterator
from threading import current_thread, main_thread

from fencewatch.workitems.errors import FencewatchError, InDoubt


class Aborted(InDoubt):
    """Job code raised something that is no Exception, such as SystemExit. That ends only this job."""

    def __str__(self) -> str:
        return f"the job raised {self.kind}"


class BrokerAway(FencewatchError):
    """The Celery task's broker is not accepting messages. Nothing was sent, and the item will be retried."""


def ordinary(error: BaseException) -> Exception:
    """Return `error` if it is an Exception, and otherwise an Aborted that it has caused."""
    if isinstance(error, Exception):
        return error
    aborted = Aborted(type(error).__name__)
    aborted.__cause__ = error
    return aborted.with_traceback(error.__traceback__)


def is_from_signal(error: BaseException) -> bool:
    """Return whether `error` may be a request to stop this process, raised by its handler of SIGINT or SIGTERM."""
    if isinstance(error, Exception) or current_thread() is not main_thread():
        return False
    handlers = [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)]
    if isinstance(error, KeyboardInterrupt) and signal.default_int_handler in handlers:
        return True
    codes = [getattr(handler, "__code__", None) for handler in handlers]
    return any(frame.f_code in codes for frame, _ in traceback.walk_tb(error.__traceback__))


def unwrapped(error: Exception) -> Exception:
    """Return the first member of an exception group whose members are all of one class, and otherwise `error`.

    Use this only before `begin`. Afterwards a group is doubt, because a TaskGroup cancels its other tasks in mid-call.
    """
    members = list(_members(error))
    return members[0] if len({type(member) for member in members}) == 1 else error


def _members(error: Exception) -> Iterator[Exception]:
    if isinstance(error, ExceptionGroup):
        for member in error.exceptions:
            yield from _members(member)
    else:
        yield error
