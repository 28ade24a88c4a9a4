"""The keeper's task for batches. It carries no data. If it is lost, the next beat replaces it; two may run at once."""

import logging
import time
from collections.abc import Callable

from django.db import connections

from fencewatch.version import __version__
from fencewatch.workitems.conf import options
from fencewatch.workitems.worker import tasks
from fencewatch.workitems.worker.runner import never

log = logging.getLogger(__name__)


def batches() -> None:
    """Carry out the batches that are due. If several keepers do this, each has another batch at any moment."""
    connections["keeper"].close_if_unusable_or_obsolete()
    try:
        turns = carry_out(seconds=options.WAKE_BUDGET_SECONDS, stop=lambda: tasks.shutting_down())
        if turns:
            log.info("batches: %d items had their turn", turns)
    except Exception as error:
        log.error("the batches ended early", exc_info=error)


def carry_out(*, seconds: float, stop: Callable[[], bool] = never, using: str = "keeper") -> int:
    """Carry out the batches that are due, for so many seconds. Returns how many items had their turn."""
    ends_at, turns = time.monotonic() + seconds, 0
    while not stop():
        with connections[using].cursor() as cursor:
            cursor.execute("SELECT acted, pause FROM fencewatch.run_batch(%s)", [__version__])
            acted, pause = cursor.fetchone()
        if acted:
            turns += acted
            # Most verbs ask a question first.
            for wake in (tasks.publish, tasks.publish_reconcile, tasks.publish_check):
                wake()
        if pause is None or time.monotonic() + max(pause, 0) > ends_at:
            break
        time.sleep(max(pause, 0 if acted is not None else 0.5))  # another keeper may have the batch that is due
    return turns
