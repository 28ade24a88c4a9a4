"""A team's Django project on django-tasks-db, which runs in .venv-procrastinate.

python django_tasks_app.py URL BANK_URL enqueue JSON | error ID | worker NAME

Only the worker named "healthy" pays at once. Any other worker takes one task, and freezes before it pays.
"""

import datetime
import json
import os
import signal
import sys
import urllib.request

import django
from django.conf import settings
from django.core.management import call_command
from django.tasks import TaskContext, task
from django.utils import timezone
from psycopg.conninfo import conninfo_to_dict

URL, BANK_URL, COMMAND, ARGUMENT = sys.argv[1:]
ADDRESS = conninfo_to_dict(URL)
settings.configure(
    INSTALLED_APPS=["django_tasks_db"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": ADDRESS["dbname"], "OPTIONS": ADDRESS}},
    TASKS={"default": {"BACKEND": "django_tasks_db.DatabaseBackend"}},
)
django.setup()


@task(takes_context=True)
def pay(context: TaskContext, *, shop: str = "", fails_once: bool = False) -> None:
    if ARGUMENT != "healthy":
        os.kill(os.getpid(), signal.SIGSTOP)
    if fails_once and context.attempt == 1:
        raise TimeoutError(f"no answer for canary@{shop}.example")
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    opener.addheaders = [("Idempotency-Key", context.task_result.id)]
    opener.open(f"{BANK_URL}/payments", data=b"{}").close()


def enqueue(*, in_days: int = 0, **arguments: object) -> str:
    due = timezone.now() + datetime.timedelta(days=in_days) if in_days else None
    return pay.using(run_after=due).enqueue(**arguments).id


if COMMAND == "enqueue":
    call_command("migrate", verbosity=0)
    sys.stdout.write(" ".join(enqueue(**one) for one in json.loads(ARGUMENT)))
elif COMMAND == "error":
    sys.stdout.write(pay.get_result(ARGUMENT).errors[0].exception_class.__name__)
else:
    limit = "--batch" if ARGUMENT == "healthy" else "--max-tasks=1"
    call_command("db_worker", limit, "--no-startup-delay", f"--worker-id={ARGUMENT}")
