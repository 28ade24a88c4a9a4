"""The hook through which a process with a broker wakes Celery workers, so that they start work at once.

A wake-up carries no data. `fencewatch worker` needs none, because PostgreSQL's NOTIFY wakes it.
"""

from collections.abc import Callable

# Sends the wake-up of a task, such as `reconcile`. dashboard/celery.py sets it if there is a broker.
send: Callable[[str], None] | None = None
