"""The Celery app, which only wakes workers and triggers periodic tasks. Its messages carry no data.

Start it with `celery -A fencewatch.dashboard worker` and `celery -A fencewatch.dashboard beat`.
"""

import logging
import multiprocessing
import os
import signal
import sys
from multiprocessing.sharedctypes import RawArray, RawValue
from threading import current_thread, main_thread
from typing import Any

import click
from celery import Celery, signals
from django.conf import settings

from fencewatch.workitems.conf import databases, environment, wake_ups
from fencewatch.workitems.features.brokers import AMQP
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.maintenance.periodic_tasks import TASKS

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "fencewatch.dashboard.settings")

with environment.exit_if_misconfigured():  # the `celery` command first reads the settings here
    _intervals = {"wake": settings.WAKE_EVERY_SECONDS} | {task.name: task.interval() for task in TASKS}
    from fencewatch.dashboard.celery_settings import queue_of

_queue = queue_of(environment.text("FENCEWATCH_IN") or databases.MAIN)

# A flag in shared memory, because only the parent process gets the stop signal. It has no lock, which a killed child
# could leave held.
_shutting_down = RawValue("b", 0)
# The number of items that the child processes have finished, with one slot per process id.
_ended = RawArray("Q", 1024)

app = Celery("fencewatch", amqp=AMQP)
app.config_from_object("django.conf:settings", namespace="CELERY")
app.conf.update(
    task_queues=[_queue],
    task_default_queue=_queue.name,
    imports=["fencewatch.dashboard.processes.tasks"],
    beat_scheduler="fencewatch.dashboard.processes.celery_beat:LeaderScheduler",
    # After a restart of RabbitMQ, only a retry makes beat connect again.
    beat_schedule={
        name: {"task": f"fencewatch.{name}", "schedule": float(seconds), "options": {"retry": True}}
        for name, seconds in _intervals.items()
    },
)
# Celery prefers the variable CELERY_BROKER_URL, which is an old spelling or belongs to a host project. `--broker` wins.
_command = click.get_current_context(silent=True)
if settings.CELERY_BROKER_URL and not (_command and _command.find_root().params.get("broker")):
    app.conf.update(broker_read_url=settings.CELERY_BROKER_URL, broker_write_url=settings.CELERY_BROKER_URL)


def send_wake_up(task: str) -> None:
    """Send the Celery task `fencewatch.<task>` to wake the current shard's workers. Broker errors propagate."""
    app.send_task(
        f"fencewatch.{task}",
        queue=queue_of(shards.current_shard()),  # type: ignore[arg-type]  # it also takes a queue with its arguments
        retry=";" in settings.CELERY_BROKER_URL,  # only a retry fails over to the next node
        expires=settings.WAKE_EXPIRES_SECONDS,
        ignore_result=True,
    )


if settings.CELERY_BROKER_URL:
    wake_ups.send = send_wake_up


@signals.setup_logging.connect
def keep_django_logging(**_: Any) -> None:
    """Stop Celery from installing its own log handlers, which print exception messages that may contain payloads."""
    for noisy in ("celery.worker.strategy", "celery.app.trace", "celery.beat"):
        logging.getLogger(noisy).setLevel(logging.WARNING)
    logging.getLogger("celery.beat").addFilter(name_unsent_task)


def name_unsent_task(record: logging.LogRecord) -> bool:
    """When Celery beat logs that it could not send a task, replace the traceback with a one-line message."""
    error = record.exc_info[1] if record.exc_info else None
    if error is not None and str(record.msg).startswith("Message Error"):
        record.msg = "task not sent, beat will try again (%s)"
        record.args = (type(error.__context__ or error).__name__,)  # beat wraps the real error
        record.exc_info = None
    return True


@signals.celeryd_init.connect
def require_worker_settings(**_: Any) -> None:
    """Exit unless the worker has a broker, safe database roles and valid configuration files."""
    with environment.exit_if_misconfigured():
        environment.required("FENCEWATCH_BROKER_URL", because="workers need it for wake-ups")
        databases.require_worker_urls()
    from fencewatch.workitems.db.guards.safe_roles import require_safe_roles
    from fencewatch.workitems.maintenance.config_files import bad_files, warn_of_names

    for why in bad_files():
        sys.exit(f"Fencewatch cannot start: {why}")
    require_safe_roles("worker", "reconciler", "keeper")
    warn_of_names()


@signals.beat_init.connect
def require_beat_settings(**_: Any) -> None:
    """Exit unless Celery beat has a broker URL."""
    with environment.exit_if_misconfigured():
        environment.required("FENCEWATCH_BROKER_URL", because="beat wakes workers through it")


@signals.import_modules.connect(sender=app)
def load_job_types(**_: Any) -> None:
    """Import the job modules at start-up, and exit if a job type is invalid."""
    from fencewatch.workitems.errors import BadJobType
    from fencewatch.workitems.jobs.registration import registry
    from fencewatch.workitems.worker import tasks

    tasks.shutting_down = lambda: bool(_shutting_down.value)
    tasks.count_ended = count_ended
    try:
        registry.load(settings.JOB_MODULES)
    except BadJobType as error:
        sys.exit(f"Fencewatch cannot start: {error}")


def count_ended(items: int) -> None:
    """Add `items` to the number of work items that this process has finished."""
    _ended[os.getpid() % len(_ended)] += items


@signals.celeryd_after_setup.connect
def start_presence(instance: Any, **_: Any) -> None:
    """Start the thread that reports this worker to the database."""
    from fencewatch.dashboard.processes.presence import CeleryWorkerReporter
    from fencewatch.workitems.jobs.registration import registry

    CeleryWorkerReporter(
        app=app,
        job_types=registry.job_types().values(),
        processes=lambda: instance.concurrency or os.cpu_count() or 1,
        ended=lambda: sum(_ended),
    ).start()


@signals.celeryd_after_setup.connect
def start_timer(**_: Any) -> None:
    """Start the thread that enqueues this worker's periodic jobs, if it has any. Beat lacks their code."""
    from fencewatch.workitems.features.periodic.periodic_jobs import Timer
    from fencewatch.workitems.jobs.registration import registry

    Timer(registry.job_types().values()).start(in_forking_process=True)


@signals.celeryd_after_setup.connect
def start_rescuers(**_: Any) -> None:
    """Let this process start the children that run takeovers, for its whole pool. They shut down as the pool does."""
    from fencewatch.workitems.jobs.registration import registry
    from fencewatch.workitems.worker.rescuers import rescuers

    rescuers.serve_pool(registry.job_types().values(), concurrency=settings.WORKER_CONCURRENCY)
    signals.worker_shutting_down.connect(lambda how, **_: rescuers.stop(kills=how == "Cold"), weak=False)
    signals.worker_shutdown.connect(lambda **_: rescuers.end(), weak=False)


@signals.worker_process_init.connect
def start_process(**_: Any) -> None:
    """Start the trace export and the watchdog, which interrupts overdue handlers, in a process of Celery's pool."""
    # The watchdog can interrupt a handler only if Celery's pool consists of processes.
    from fencewatch.workitems.jobs.runtime import cycle
    from fencewatch.workitems.jobs.runtime.watchdog import watchdog
    from fencewatch.workitems.telemetry import export as trace_export

    watchdog.start()
    cycle.prepare_process()
    multiprocessing.current_process().daemon = False  # otherwise jobs could not use `multiprocessing`
    trace_export.start("worker")


@signals.task_prerun.connect
def catch_ctrl_c(**_: Any) -> None:
    """Catch and drop SIGINT in a pool process that ignores it. The programs that jobs start would ignore it too."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN and current_thread() is main_thread():
        signal.signal(signal.SIGINT, lambda *_: None)


@signals.worker_process_shutdown.connect
def send_last_traces(**_: Any) -> None:
    """Flush pending spans, because a pool process exits without running `atexit` handlers."""
    from fencewatch.workitems.telemetry import export as trace_export

    trace_export.end()


@signals.task_postrun.connect
def reconcile_after_work(task: Any = None, **_: Any) -> None:
    """Reconcile unknown items, if that is due, after each wake-up task. This makes busy workers reconcile too."""
    from fencewatch.workitems.worker import tasks

    if task is not None and task.name == "fencewatch.wake":
        tasks.side_work.do_if_due()


@signals.worker_shutting_down.connect
def stop_children(**_: Any) -> None:
    """When the Celery worker shuts down, tell its pool's processes to stop after their current work item."""
    _shutting_down.value = 1
