"""Wake-ups: a process that has a broker sends them, so that workers under Celery start at once.

They carry no data. Workers of `fencewatch worker` need none, because the database wakes them.
"""

from collections.abc import Callable

# Sends the wake-up of a task, such as `reconcile`. dashboard/celery.py sets it if there is a broker.
send: Callable[[str], None] | None = None
