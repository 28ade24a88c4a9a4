"""The keeper's periodic task that runs batches. Progress is in the database, so skipped or concurrent runs are safe."""

import logging
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial

from fencewatch.version import __version__
from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import fetch_row, fetch_value
from fencewatch.workitems.mirror.writing.catching_up import CatchUp
from fencewatch.workitems.mirror.writing.session import Session
from fencewatch.workitems.mirror.writing.writes import write_through
from fencewatch.workitems.worker import tasks
from fencewatch.workitems.worker.runner import never

log = logging.getLogger(__name__)

ATTACHED_SECONDS = 45  # of one run. The next begins up to a second later, with new connections


def batches() -> None:
    """Run the batches that are due. Concurrent keepers never work on the same batch at the same time."""
    try:
        seconds = ATTACHED_SECONDS if options.ATTACHED_URL else options.WAKE_BUDGET_SECONDS
        processed = carry_out(seconds=seconds, stop=lambda: tasks.shutting_down())
        if processed:
            log.info("batches: processed %d items", processed)
    except Exception as error:
        log.error("the batches ended early", exc_info=error)


def carry_out(*, seconds: float, stop: Callable[[], bool] = never, using: str = "keeper") -> int:
    """Run due batches for up to `seconds`, and return the number of items processed."""
    ends_at, processed = time.monotonic() + seconds, 0
    step = partial(fetch_row, "SELECT acted, pause FROM fencewatch.run_batch(%s)", [__version__], using=using)
    next_item = partial(fetch_value, "SELECT fencewatch.next_batch_item()", using=using)
    with closing(Session()) as session, CatchUp(session, using=using) as catch_up:
        while not stop():
            acted, pause = write_through(step, using=using, item=next_item, can_wait=True, session=session)
            if options.ATTACHED_URL and acted and pause is not None and pause <= 0 and time.monotonic() < ends_at:
                acted += catch_up.run(stop=lambda: stop() or time.monotonic() > ends_at)
            if acted:
                processed += acted
                # Most actions start with a reconcile or a payload check, so wake those processes too.
                for wake in (tasks.publish, tasks.publish_reconcile, tasks.publish_check):
                    wake()
            elif acted == 0 and pause is not None and pause > 0:  # the batches only await answers or outcomes
                catch_up.disconnect()
            if pause is None or time.monotonic() + max(pause, 0) > ends_at:
                break
            is_held = acted is None and pause <= 0  # by another keeper
            time.sleep(0.5 if is_held else min(max(pause, 0), options.BATCHES_EVERY_SECONDS))
    return processed
