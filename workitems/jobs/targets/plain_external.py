"""Type D, plain external system: no fence, no key and no look-up. The intent is recorded, and then there is one call.

It has no reconciler: such a system cannot tell what became of an operation, so a person has to find out. A system that
can be asked by one of our keys is type C.
"""

from collections.abc import Callable

from fencewatch.workitems.jobs.targets.sent_once import http
from fencewatch.workitems.jobs.work import Work

__all__ = ["http", "single_attempt"]


def single_attempt[T](work: Work, call: Callable[[], T]) -> T:
    """Stamp `begin`, which records the intent, then make the one call.

    If the call raises anything but Terminal, the outcome is in doubt, and the item is parked for a person. The client
    in `call` must not repeat requests, and nothing here can check that. The client that `http` gives sends each request
    once. Others have a setting for it (requests and urllib3: `Retry(0)`).
    Raises: InDoubt; Terminal; OwnershipLost.
    See docs/start/concepts.md, "Target types".
    """
    with work.effect():
        return call()
