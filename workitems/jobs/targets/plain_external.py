"""Target D, a plain external system without fencing, idempotency keys or lookups: record the intent, then call once.

There is no reconciler, so an operator resolves unknown outcomes. A system that can be queried by our key is target C.
"""

from collections.abc import Callable

from fencewatch.workitems.jobs.targets.sent_once import http
from fencewatch.workitems.jobs.work import Work

__all__ = ["http", "single_attempt"]


def single_attempt[T](work: Work, call: Callable[[], T]) -> T:
    """Call `begin`, which records the intent, then make the one call and return its result.

    If the call raises anything but Terminal, the item becomes unknown and an operator decides. The client in `call`
    must not retry, which cannot be checked here: use `http`, or `Retry(0)` with requests and urllib3.

    Raises: InDoubt; Terminal; OwnershipLost.

    See docs/start/concepts.md, "Target types".
    """
    with work.effect():
        return call()
