"""The keeper's periodic task that searches for suspected duplicates.

After a skipped run, the next one searches further back. Concurrent runs are harmless.
"""

import logging

from django.db import transaction

from fencewatch.workitems.db.statements import execute, fetch_value

log = logging.getLogger(__name__)

SECONDS = 60  # statement timeout of one search


def find_twins() -> None:
    """Search the items of the last few minutes for suspected duplicates. Once an hour, search the last two hours."""
    try:
        since = fetch_value("SELECT fencewatch.begin_twin_search()", using="keeper")
        with transaction.atomic(using="keeper"):
            execute("SELECT set_config('statement_timeout', %s, true)", [f"{SECONDS * 1000:.0f}ms"], using="keeper")
            execute("SELECT fencewatch.find_twins(%s)", [since], using="keeper")
    except Exception as error:
        log.error("the search for duplicates ended early", exc_info=error)
