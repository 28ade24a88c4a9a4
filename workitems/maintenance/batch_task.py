"""The keeper's periodic task that runs batches. Progress is in the database, so skipped or concurrent runs are safe."""

import logging
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from uuid import UUID

from django.db import transaction

from fencewatch.version import __version__
from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.mirror.writing.session import Session
from fencewatch.workitems.mirror.writing.updates import GroupTooLarge
from fencewatch.workitems.mirror.writing.writes import write_through
from fencewatch.workitems.worker import tasks
from fencewatch.workitems.worker.runner import never

log = logging.getLogger(__name__)

ATTACHED_SECONDS = 45  # of one run. The next begins up to a second later, with new connections
ACT_SECONDS = 0.45  # for a group's actions, while its rows are locked. The items that find no time join the next group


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
    with closing(Session()) as session:
        while not stop():
            acted, pause = _step(session, using=using)
            if acted:
                processed += acted
                # Most actions start with a reconcile or a payload check, so wake those processes too.
                for wake in (tasks.publish, tasks.publish_reconcile, tasks.publish_check):
                    wake()
            elif acted == 0 and pause is not None and pause > 0:  # the batches only await answers or outcomes
                session.close()
            if pause is None or time.monotonic() + max(pause, 0) > ends_at:
                break
            is_held = acted is None and pause <= 0  # by another keeper
            time.sleep(0.5 if is_held else min(max(pause, 0), options.BATCHES_EVERY_SECONDS))
    return processed


def _step(session: Session, *, using: str) -> tuple[int | None, float | None]:
    """Run one step of a due batch. Return the number of items processed, and the seconds until a batch is due."""
    batch, followed, pause = fetch_row("SELECT batch_id, acted, pause FROM fencewatch.follow_batch()", using=using)
    if batch is None:
        return followed, pause
    while True:
        try:
            acted, pause = _run_group(batch, session, using=using) or (None, pause)
        except GroupTooLarge as error:  # this ends with a group of one, in which each error is its row's
            log.info("a batch goes on with smaller groups: %s", error)
            session.shrink(error)
        else:
            return followed + (acted or 0) if followed else acted, pause


def _run_group(batch: UUID, session: Session, *, using: str) -> tuple[int | None, float | None] | None:
    """Choose a group, lock its rows, act, write and commit. Return None if another keeper has the batch."""
    with transaction.atomic(using=using):
        statement = "SELECT digests, writes FROM fencewatch.choose_group(%s, %s)"
        digests, writes = fetch_row(statement, [batch, session.group_size], using=using)
        if digests is None:
            return None
        statement = "SELECT acted, pause FROM fencewatch.run_group(%s, %s, %s::bytea[], %s)"
        seconds = ACT_SECONDS if options.ATTACHED_URL else None
        step = partial(fetch_row, statement, [__version__, batch, digests, seconds], using=using)
        items = digests if writes else ()
        acted, pause = write_through(step, using=using, items=items, skips_locked=True, can_wait=True, session=session)
    return acted, pause
