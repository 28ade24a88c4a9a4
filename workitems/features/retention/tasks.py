"""The periodic tasks for retention, archiving and erasure, which work in short steps so as not to slow workers.

Skipped or concurrent runs are harmless.
"""

import logging
import time

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import execute, fetch_row, fetch_value
from fencewatch.workitems.features.retention import payloads
from fencewatch.workitems.worker import tasks

log = logging.getLogger(__name__)

FORGET_ROWS = 1_000
FORGET_ROUNDS = 20
FORGETS = (
    *("forget", "forget_messages", "forget_history", "forget_reasons", "forget_payloads", "forget_reports"),
    *("forget_drills", "forget_deleted", "forget_rights"),
)
STEP_SECONDS = (0.05, 0.15)  # the target duration of a step; its page count adapts to it
MAX_PAGES = 1_024  # a cap, because every item on those pages may be due
HISTORY_SECONDS = 0.1  # per RETAIN_EVERY_SECONDS, and only while a history partition is being emptied
ARCHIVE_ROWS = 500
ARCHIVE_SECONDS = 0.8  # per ARCHIVE_EVERY_SECONDS, while items are due
ERASE_ROWS = 500
ERASE_SECONDS = 1.0

_pages = 64


def forget() -> None:
    """Delete expired sessions, form tokens, messages, history, audit reasons, provider reports and ended roles.

    Each kind gets at most FORGET_ROUNDS batches per run. The task also records which PostgreSQL sessions hold a
    snapshot, because an old snapshot keeps vacuum from removing the deleted rows from disk.
    """
    try:
        execute("SELECT fencewatch.note_snapshots()", using="keeper")
        for forgets in FORGETS:
            for _ in range(FORGET_ROUNDS):
                if fetch_value(f"SELECT fencewatch.{forgets}(%s)", [FORGET_ROWS], using="keeper") < FORGET_ROWS:
                    break
    except Exception as error:
        log.error("deleting expired data ended early", exc_info=error)


def retain() -> None:
    """Remove expired items, their payloads and old history, within a time budget. The next run continues."""
    try:
        removed = retire(seconds=options.RETAIN_EVERY_SECONDS * options.RETAIN_PERCENT / 100)
        if removed:
            log.info("retention removed %d items", removed)
        turn_history(seconds=HISTORY_SECONDS)
        payloads.delete_leftovers()
    except Exception as error:
        log.error("retention ended early", exc_info=error)


def archive() -> None:
    """Move finished items from the work table to the archive, for up to ARCHIVE_SECONDS. The next run continues."""
    until = time.monotonic() + ARCHIVE_SECONDS
    try:
        while not fetch_value("SELECT is_over FROM fencewatch.archive(%s)", [ARCHIVE_ROWS], using="keeper"):
            if _must_stop(until):
                return
    except Exception as error:
        log.error("archiving ended early", exc_info=error)


def erase() -> None:
    """Execute the requested erasures, for up to ERASE_SECONDS. The next run continues."""
    until = time.monotonic() + ERASE_SECONDS
    try:
        more = True
        while more and not _must_stop(until):
            sql = "SELECT more, erasure, bucket_of FROM fencewatch.erase(%s, %s)"
            more, erasure, tenant_id = fetch_row(sql, [ERASE_ROWS, payloads.are_in_bucket()], using="keeper")
            if tenant_id:
                objects = payloads.delete_tenant(tenant_id)
                execute("SELECT fencewatch.bucket_is_empty(%s, %s)", [erasure, objects], using="keeper")
    except Exception as error:
        log.error("erasing ended early", exc_info=error)


def turn_history(*, seconds: float) -> None:
    """Maintain the item history's partitions for up to `seconds`: start a new one if due, and empty an expired one."""
    until = time.monotonic() + seconds
    while fetch_value("SELECT fencewatch.turn_history(%s)", [FORGET_ROWS], using="keeper"):
        if _must_stop(until):
            return


def retire(*, seconds: float) -> int:
    """Continue scanning the work table for expired items for up to `seconds`, and return the number removed."""
    global _pages
    until = time.monotonic() + seconds
    removed = 0
    while True:
        started = time.monotonic()
        gone, is_over = fetch_row(
            "SELECT removed, is_over FROM fencewatch.retire(%s, %s)", [_pages, payloads.are_in_bucket()], using="keeper"
        )
        removed += int(gone)
        now = time.monotonic()
        if now - started < STEP_SECONDS[0]:
            _pages = min(_pages * 2, MAX_PAGES)
        elif now - started > STEP_SECONDS[1]:
            _pages = max(_pages // 2, 1)
        if is_over or _must_stop(until):
            return removed


def _must_stop(until: float) -> bool:
    return time.monotonic() >= until or tasks.shutting_down()
