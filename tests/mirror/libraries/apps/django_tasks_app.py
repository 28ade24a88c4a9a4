"""A team's Django project on django-tasks-db."""

import contextlib
import datetime
import os

import django
import paying
from django.conf import settings
from django.core.management import call_command
from django.db import connections
from django.tasks import TaskContext, task
from django.utils import timezone
from psycopg.conninfo import conninfo_to_dict

ADDRESS = conninfo_to_dict(paying.URL)
DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": ADDRESS["dbname"], "OPTIONS": ADDRESS}
settings.configure(
    INSTALLED_APPS=["django_tasks_db"],
    DATABASES={"default": DATABASE | {"CONN_MAX_AGE": None}},
    TASKS={"default": {"BACKEND": "django_tasks_db.DatabaseBackend"}},
)
django.setup()


@task(takes_context=True)
def pay(context: TaskContext, **payload: object) -> None:
    connections.close_all()  # dozens of tasks wait at the bank
    paying.pay(context.task_result.id, payload)


def enqueue(payload: dict, later: bool) -> str:
    return pay.using(run_after=timezone.now() + datetime.timedelta(days=1) if later else None).enqueue(**payload).id


def work() -> None:
    """Run db_worker in several processes, because each runs one task at a time."""
    import django_tasks_db.management.commands.db_worker  # noqa: F401  # once for all of them

    for _ in range(int(paying.CONCURRENCY) - 1):
        if not os.fork():
            break
    try:
        call_command("db_worker", "--no-startup-delay", "--no-reload", "--interval=0.2", "--skip-checks")
    finally:
        with contextlib.suppress(ChildProcessError):
            while os.wait():
                pass


if paying.ROLE == "worker":
    work()
else:
    paying.serve_as_client(
        {
            "migrate": lambda: call_command("migrate", verbosity=0),
            "enqueue": enqueue,
            "error": lambda task: pay.get_result(task).errors[0].exception_class.__name__,
        }
    )
