"""The keeper's task that looks for twins.

The task has no arguments. If it is left out, the next one looks further back; two at the same time do no harm.
"""

import logging

from django.db import connections, transaction

log = logging.getLogger(__name__)

SECONDS = 60  # a search that takes longer is given up


def find_twins() -> None:
    """Look for twins among the items of the last minutes, and once an hour among those of the last two hours."""
    connections["keeper"].close_if_unusable_or_obsolete()
    try:
        with connections["keeper"].cursor() as cursor:
            cursor.execute("SELECT fencewatch.begin_twin_search()")
            (since,) = cursor.fetchone()
            with transaction.atomic(using="keeper"):
                cursor.execute("SELECT set_config('statement_timeout', %s, true)", [f"{SECONDS * 1000:.0f}ms"])
                cursor.execute("SELECT fencewatch.find_twins(%s)", [since])
    except Exception as error:
        log.error("the search for twins ended early", exc_info=error)
