"""The result of a readiness check, and a helper that runs a check with a timeout."""

from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from threading import Thread

from django.db import connections


@dataclass(frozen=True, slots=True)
class Result:
    """A check's outcome, with a one-sentence explanation. `passed` is None if the check was inconclusive."""

    passed: bool | None
    says: str


def holds(says: str) -> Result:
    """Return a passing result."""
    return Result(True, says)


def fails(says: str) -> Result:
    """Return a failing result. `says` names exactly what is wrong."""
    return Result(False, says)


def unclear(says: str) -> Result:
    """Return an inconclusive result. Unlike a failed check, it never pauses the job type."""
    return Result(None, says)


def call_with_timeout[T](function: Callable[[], T], *, seconds: float) -> T:
    """Call a function in a new thread, with its own database connections, and wait up to `seconds` for its result.

    Raises TimeoutError, or whatever the function raises. After a timeout, the thread runs on until the function
    returns.
    """
    answer: Future[T] = Future()

    def call() -> None:
        try:
            answer.set_result(function())
        except BaseException as error:  # noqa: BLE001 - re-raised in the caller
            answer.set_exception(error)
        finally:
            connections.close_all()

    Thread(target=call, name="readiness", daemon=True).start()
    return answer.result(seconds)
