"""The periodic task that updates the event counters. Skipped or concurrent runs are harmless."""

import logging

from fencewatch.workitems.db.statements import execute

log = logging.getLogger(__name__)


def count() -> None:
    """Add new item history events to the Prometheus counters, and compact the stored counts of waiting items."""
    try:
        execute("SELECT fencewatch.count_events(), fencewatch.fold_waiting()", using="keeper")
    except Exception as error:
        log.error("counting ended early", exc_info=error)
