"""Celery's tasks: the duties, and the wake-up for work.

They carry no data, and beat sends every task again within seconds. So a task is acknowledged before it runs, is never
retried, has no result, and expires when no process has taken it by then.
"""

from celery import shared_task
from django.conf import settings

from fencewatch.workitems.maintenance.scheduler import PACKAGES, function_of
from fencewatch.workitems.worker.tasks import wake

for _name, _function in {"wake": wake, **{duty: function_of(duty) for duty in PACKAGES}}.items():
    shared_task(
        name=f"fencewatch.{_name}",
        acks_late=False,
        ignore_result=True,
        max_retries=0,
        expires=settings.WAKE_EXPIRES_SECONDS,
    )(_function)
