"""A team's Django project on steady-queue."""

import datetime
import sys
import threading
import types

import django
import paying
import steady_queue
from django.conf import settings
from django.core.management import call_command
from django.db import connections
from django.dispatch import receiver
from django.tasks import TaskResult, task
from django.tasks.signals import task_finished, task_started
from psycopg.conninfo import conninfo_to_dict

# The package crontab has no wheel. steady-queue imports it, but uses it only for recurring tasks.
sys.modules["crontab"] = types.SimpleNamespace(CronTab=None)

ADDRESS = conninfo_to_dict(paying.URL)
settings.configure(
    INSTALLED_APPS=["steady_queue"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": ADDRESS["dbname"], "OPTIONS": ADDRESS}},
    TASKS={"default": {"BACKEND": "steady_queue.backend.SteadyQueueBackend", "QUEUES": []}},
)
django.setup()

from steady_queue import models, signals  # noqa: E402
from steady_queue.concurrency import limits_concurrency  # noqa: E402
from steady_queue.configuration import Configuration  # noqa: E402
from steady_queue.processes.dispatcher import Dispatcher  # noqa: E402

running = threading.local()


@receiver(task_started)
def note_job(task_result: TaskResult, **_: object) -> None:
    running.job = task_result.id  # steady-queue gives a task no context


@receiver(task_finished)
def say_that_it_has_ended(task_result: TaskResult, **_: object) -> None:
    print(f"performed job {task_result.id}.", flush=True)


@receiver(signals.process_stopped)
def say_that_it_stops(process_kind: str, **_: object) -> None:
    if process_kind == "worker":
        print("stopping", flush=True)


@task
def pay(**payload: object) -> None:
    connections.close_all()  # dozens of tasks wait at the bank
    paying.pay(running.job, payload)
    if payload.get("then") == "raises":
        raise paying.BankError("after the call")


@limits_concurrency(key="account")
@task
def pay_in_turn(**payload: object) -> None:
    pay.func(**payload)


def enqueue(payload: dict, later: bool, queue: str, is_limited: bool) -> str:
    run_after = datetime.timedelta(days=1) if later else None
    return (pay_in_turn if is_limited else pay).using(run_after=run_after, queue_name=queue).enqueue(**payload).id


def work() -> None:
    steady_queue.process_alive_threshold = datetime.timedelta(days=30)  # only a test's own call prunes
    steady_queue.shutdown_timeout = datetime.timedelta(minutes=5)
    often = datetime.timedelta(seconds=0.2)
    settings.STEADY_QUEUE = Configuration.Options(
        workers=[Configuration.Worker(threads=int(paying.CONCURRENCY), polling_interval=often)],
        dispatchers=[Configuration.Dispatcher(polling_interval=often, concurrency_maintenance=False)],
    )
    call_command("steady_queue", "--disable-autoload")


if paying.ROLE == "worker":
    work()
else:
    paying.serve_as_client(
        {
            "migrate": lambda: call_command("migrate", verbosity=0),
            "enqueue": enqueue,
            "prune": models.Process.objects.prune,
            "maintain": Dispatcher.ConcurrencyMaintenance(datetime.timedelta(), batch_size=500).run,
            "retry": lambda job: models.FailedExecution.objects.filter(job_id=job).retry(),  # as the admin does
        }
    )
