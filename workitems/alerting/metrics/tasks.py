"""The keeper's task for the counters: it adds up what happened since the last time.

The task has no arguments. If it is left out, the next one counts more; two at the same time do no harm.
"""

import logging

from django.db import connections

log = logging.getLogger(__name__)


def count() -> None:
    """Add new events of the history to the counters, and fold the counts of what waits for a person."""
    connections["keeper"].close_if_unusable_or_obsolete()
    try:
        with connections["keeper"].cursor() as cursor:
            cursor.execute("SELECT fencewatch.count_events()")
            cursor.execute("SELECT fencewatch.fold_waiting()")
    except Exception as error:
        log.error("counting ended early", exc_info=error)
