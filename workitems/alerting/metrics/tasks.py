"""The keeper's task for the counters: it adds up what happened since the last time.

The task has no arguments. If it is left out, the next one counts more; two at the same time do no harm.
"""

import logging

from django.db import connections

from fencewatch.workitems.db.statements import execute

log = logging.getLogger(__name__)


def count() -> None:
    """Add new events of the history to the counters, and fold the counts of what waits for a person."""
    connections["keeper"].close_if_unusable_or_obsolete()
    try:
        execute("SELECT fencewatch.count_events()", using="keeper")
        execute("SELECT fencewatch.fold_waiting()", using="keeper")
    except Exception as error:
        log.error("counting ended early", exc_info=error)
