"""The Celery app. It only wakes workers.

Start `celery -A fencewatch.dashboard worker` and `celery -A fencewatch.dashboard beat`.
"""

import logging
import os
import sys
from multiprocessing.sharedctypes import RawArray, RawValue
from typing import Any

import click
from celery import Celery, signals
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from fencewatch.workitems.conf import environment, wake_ups
from fencewatch.workitems.conf.brokers import AMQP
from fencewatch.workitems.db import shards
from fencewatch.workitems.maintenance.scheduler import PACKAGES, pause_of

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "fencewatch.dashboard.settings")

try:
    settings.WAKE_EVERY_SECONDS  # noqa: B018 reads the settings
except ImproperlyConfigured as error:
    # Celery's own command reads the settings here first. Print the error without a traceback.
    sys.exit(f"Fencewatch cannot start: {error}")

# One byte that child processes share with their parent, because only the parent gets the signal to stop. Without a
# lock, because a child that is killed would keep it locked.
_shutting_down = RawValue("b", 0)
# How many items the child processes have ended. Each has a place of its own, by its process number.
_ended = RawArray("Q", 1024)

app = Celery("fencewatch", amqp=AMQP)
app.config_from_object("django.conf:settings", namespace="CELERY")
app.conf.update(
    imports=["fencewatch.dashboard.processes.tasks"],
    beat_scheduler="fencewatch.dashboard.processes.celery_beat:InTurns",
    # After a restart of RabbitMQ, only a retry makes beat connect again.
    beat_schedule={
        name: {"task": f"fencewatch.{name}", "schedule": pause_of(name), "options": {"retry": True}}
        for name in ("wake", *PACKAGES)
    },
)
# Celery prefers the variable CELERY_BROKER_URL, which is an old spelling or belongs to a host project. `--broker` wins.
_command = click.get_current_context(silent=True)
if settings.CELERY_BROKER_URL and not (_command and _command.find_root().params.get("broker")):
    app.conf.update(broker_read_url=settings.CELERY_BROKER_URL, broker_write_url=settings.CELERY_BROKER_URL)


def send_wake_up(task: str) -> None:
    """Send a task's wake-up to the workers of the present database. Raises whatever the broker's driver raises."""
    from fencewatch.dashboard.celery_settings import queue_of  # after the settings were checked above

    app.send_task(
        f"fencewatch.{task}",
        queue=queue_of(shards.current_shard()),  # type: ignore[arg-type]  # it also takes a queue with its arguments
        retry=";" in settings.CELERY_BROKER_URL,  # only a retry leaves a node that is lost
        expires=settings.WAKE_EXPIRES_SECONDS,
        ignore_result=True,
    )


if settings.CELERY_BROKER_URL:
    wake_ups.send = send_wake_up


@signals.setup_logging.connect
def keep_django_logging(**_: Any) -> None:
    """Keep Celery from setting up its own loggers, which print exceptions with their messages."""
    for noisy in ("celery.worker.strategy", "celery.app.trace", "celery.beat"):
        logging.getLogger(noisy).setLevel(logging.WARNING)
    logging.getLogger("celery.beat").addFilter(name_unsent_task)


def name_unsent_task(record: logging.LogRecord) -> bool:
    """Log in one line that beat could not send a task, instead of a traceback every few seconds."""
    error = record.exc_info[1] if record.exc_info else None
    if error is not None and str(record.msg).startswith("Message Error"):
        record.msg = "task not sent, beat will try again (%s)"
        record.args = (type(error.__context__ or error).__name__,)  # beat wraps the real error
        record.exc_info = None
    return True


@signals.celeryd_init.connect
def require_worker_settings(**_: Any) -> None:
    """Do not start a worker without its broker and its databases."""
    _require("FENCEWATCH_BROKER_URL", because="workers need it for wake-ups")
    _require("FENCEWATCH_WORKER_DATABASE_URL", because="workers claim items with it")
    _require("FENCEWATCH_RECONCILER_DATABASE_URL", because="workers reconcile with it")
    _require("FENCEWATCH_KEEPER_DATABASE_URL", because="workers sweep with it")
    from fencewatch.workitems.db.guards.safe_roles import require_safe_roles
    from fencewatch.workitems.maintenance.config_files import bad_files

    for why in bad_files():
        sys.exit(f"Fencewatch cannot start: {why}")
    require_safe_roles("worker", "reconciler", "keeper")


@signals.beat_init.connect
def require_beat_settings(**_: Any) -> None:
    """Do not start beat without a broker."""
    _require("FENCEWATCH_BROKER_URL", because="beat wakes workers through it")


def _require(name: str, *, because: str) -> None:
    try:
        environment.required(name, because=because)
    except ImproperlyConfigured as error:
        sys.exit(f"Fencewatch cannot start: {error}")


@signals.import_modules.connect(sender=app)
def load_job_types(**_: Any) -> None:
    """Import the job types. An invalid definition stops the start."""
    from fencewatch.workitems.errors import BadJobType
    from fencewatch.workitems.jobs import registry
    from fencewatch.workitems.worker import tasks

    tasks.shutting_down = lambda: bool(_shutting_down.value)
    tasks.count_ended = count_ended
    try:
        registry.load(settings.JOB_MODULES)
    except BadJobType as error:
        sys.exit(f"Fencewatch cannot start: {error}")


def count_ended(items: int) -> None:
    """Note that this process has ended so many more items."""
    _ended[os.getpid() % len(_ended)] += items


@signals.celeryd_after_setup.connect
def start_presence(instance: Any, **_: Any) -> None:
    """Start to report that this worker runs."""
    from fencewatch.dashboard.processes.presence import Presence
    from fencewatch.workitems.jobs import registry

    Presence(
        app=app,
        job_types={name: [one.fingerprint for one in job.definitions] for name, job in registry.job_types().items()},
        processes=lambda: instance.concurrency or os.cpu_count() or 1,
        ended=lambda: sum(_ended),
    ).start()


@signals.worker_process_init.connect
def start_process(**_: Any) -> None:
    """End handlers without progress. It needs a pool of processes, because a thread cannot be interrupted."""
    from fencewatch.workitems.jobs.watchdog import watchdog
    from fencewatch.workitems.telemetry import export as trace_export

    watchdog.start()
    trace_export.start("worker")


@signals.worker_process_shutdown.connect
def send_last_traces(**_: Any) -> None:
    """Such a process ends without the usual steps of Python."""
    from fencewatch.workitems.telemetry import export as trace_export

    trace_export.end()


@signals.task_postrun.connect
def reconcile_after_work(task: Any = None, **_: Any) -> None:
    """Let a busy process reconcile unknown items, too."""
    from fencewatch.workitems.worker import tasks

    if task is not None and task.name == "fencewatch.wake":
        tasks.side_work.do_if_due()


@signals.worker_shutting_down.connect
def stop_children(**_: Any) -> None:
    """Let the child processes stop after their current item."""
    _shutting_down.value = 1
