"""A team's Django project on django-tasks-db, or on the release that PYTHONPATH puts before it."""

import contextlib
import datetime
import os
from importlib import import_module
from importlib.util import find_spec

import django
import paying
from django.conf import settings
from django.core.management import call_command
from django.db import connections
from django.db.models.signals import post_save
from django.utils import timezone
from psycopg.conninfo import conninfo_to_dict

# Until 0.12, the decorator is that of django-tasks, and until 0.11 so is the backend.
TASKS = "django_tasks" if find_spec("django_tasks") else "django.tasks"
IS_SPLIT = not (TASKS == "django_tasks" and os.path.isdir(f"{os.environ['PYTHONPATH']}/django_tasks/backends/database"))
APP = "django_tasks_db" if IS_SPLIT else "django_tasks.backends.database"
ADDRESS = conninfo_to_dict(paying.URL)
DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": ADDRESS["dbname"], "OPTIONS": ADDRESS}
settings.configure(
    INSTALLED_APPS=[APP],
    DATABASES={"default": DATABASE | {"CONN_MAX_AGE": None}},
    TASKS={"default": {"BACKEND": f"{APP}.DatabaseBackend"}},
)
django.setup()
saved = []  # the ids of the tasks that this process has stored. Before 0.8, nothing else tells a task its id
post_save.connect(lambda instance, **_: saved.append(instance.pk), weak=False)


@import_module(TASKS).task()
def pay(**payload: object) -> None:
    connections.close_all()  # dozens of tasks wait at the bank
    paying.pay(saved[-1], payload)


def enqueue(payload: dict, later: bool) -> str:
    return pay.using(run_after=timezone.now() + datetime.timedelta(days=1) if later else None).enqueue(**payload).id


def work() -> None:
    """Run db_worker in several processes, because each runs one task at a time."""
    command = import_module(f"{APP}.management.commands.db_worker").Command()  # once for all of them
    options = ["--no-reload"] if "--no-reload" in command.create_parser("", "").format_help() else []
    for _ in range(int(paying.CONCURRENCY) - 1):
        if not os.fork():
            break
    try:
        call_command(command, "--no-startup-delay", "--interval=0.2", "--skip-checks", *options)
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
