"""Celery's tasks: the one that wakes workers, and every periodic task.

Losing a task is harmless: it carries no data, and Celery beat sends it again within seconds. Tasks are therefore
acknowledged before they run and are never retried. They store no result, and expire if no process takes them in time.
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
