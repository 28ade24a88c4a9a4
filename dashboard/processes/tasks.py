"""Celery's tasks: the wake-up for work, and every periodic task.

They carry no data, and beat sends each again within seconds. So a task is acknowledged before it runs, is never
retried, has no result, and expires if no process takes it in time.
"""

from celery import shared_task
from django.conf import settings

from fencewatch.workitems.maintenance.periodic_tasks import TASKS
from fencewatch.workitems.worker.tasks import wake

for _name, _function in {"wake": wake, **{task.name: task.load() for task in TASKS}}.items():
    shared_task(
        name=f"fencewatch.{_name}",
        acks_late=False,
        ignore_result=True,
        max_retries=0,
        expires=settings.WAKE_EXPIRES_SECONDS,
    )(_function)
