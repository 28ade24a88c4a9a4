"""The main loop of `fencewatch worker`, which runs work items, schedules periodic tasks and handles stop signals."""

import gc
import hashlib
import logging
import os
import signal
from collections.abc import Callable, Collection
from functools import partial

from django.db import connections

from fencewatch.workitems.conf import options
from fencewatch.workitems.features.periodic.periodic_jobs import Timer
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.jobs.runtime import own_statements
from fencewatch.workitems.maintenance.config_files import obstacle, warn_of_names
from fencewatch.workitems.maintenance.periodic_tasks import PeriodicTask, tasks_of
from fencewatch.workitems.maintenance.scheduler import Scheduler
from fencewatch.workitems.worker.engine import Engine
from fencewatch.workitems.worker.presence import Presence
from fencewatch.workitems.worker.rescuers import rescuers
from fencewatch.workitems.worker.runner import worker_name

log = logging.getLogger(__name__)

OBJECTS_PER_SLOT = 40  # that the garbage collector tracks, for a running job and the items claimed ahead
ALWAYS = 4  # connections: one for claims, two of the batch writer, one for the leader election


def run_worker(jobs: Collection[JobType], *, concurrency: int, say: Callable[[str], None]) -> None:
    """Run items until SIGTERM or SIGINT, and then wait for running handlers. A second signal exits at once."""
    warn_of_names()
    for connection in connections.all(initialized_only=True):
        if connection.alias != "worker":  # the engine claims on this one
            connection.close()  # one that a query at import has opened would stay open outside the budget
    # Reconciles need the job types' code, so only workers with the same job types share an election.
    known = " ".join(sorted(f"{job.name}/{job.fingerprint}" for job in jobs))
    name, group = worker_name(), f"worker/{hashlib.sha256(known.encode()).hexdigest()[:16]}"
    scheduler = Scheduler(group, _tasks(), job_types=registry.job_types())  # the tasks cover all queues
    timer = Timer(jobs)
    presence = Presence(name, jobs, slots=concurrency)
    overdue = partial(rescuers.start, jobs, concurrency=concurrency)
    engine = Engine(jobs, concurrency=concurrency, worker=name, overdue=overdue, presence=presence)
    stopped = stop_on_signals(engine.wake)
    scheduler.start()
    timer.start()
    places = min(concurrency, options.WORKER_CONNECTIONS)
    say(
        f"This worker is {name}. It runs {len(jobs)} job types, {concurrency} items at once. {places} of them may use"
        f" the database. It opens up to {connections_of_worker(places) + timer.is_needed} connections, and"
        f" up to {connections_of_leader()} more as the leader."
    )

    def stop() -> bool:
        if stopped:
            scheduler.stop()  # at once, because the last handlers may run for a long time
            timer.stop()
        return bool(stopped)

    gc.collect(1)  # a full collection would find little more, and delay the first claim by a tenth of a second
    gc.freeze()  # later collections skip everything loaded so far
    # Thousands of running jobs would start a collection all the time. With the default concurrency, nothing changes.
    gc.set_threshold(max(gc.get_threshold()[0], OBJECTS_PER_SLOT * concurrency))
    engine.run(seconds=float("inf"), stop=stop, until_idle=False)
    scheduler.stop()
    rescuers.end()


def stop_on_signals(wake: Callable[[], None]) -> list[int]:
    """Return a list to which SIGTERM or SIGINT is appended. A second one kills the rescuers and exits at once."""
    received: list[int] = []

    def on_signal(number: int, _: object) -> None:
        received.append(number)  # first of all, since the next signal's handler may interrupt this one
        if len(received) > 1:
            rescuers.stop(kills=True)
            os._exit(1)  # the leases expire, and other workers take over
        rescuers.stop()
        wake()

    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, on_signal)
    return received


def connections_of_worker(places: int) -> int:
    """Return the most connections to its database that a worker needs, if `places` of its jobs use that at once."""
    return ALWAYS + own_statements.CONNECTIONS + places


def connections_of_leader() -> int:
    """Return the most connections that the periodic tasks open in the worker that runs them, if all are slow."""
    return sum(task.is_configured() for task in tasks_of("worker"))


def _tasks() -> list[PeriodicTask]:
    """Return the periodic tasks that this worker can run. Warn of the others, which a keeper elsewhere may run."""
    tasks = []
    for task in tasks_of("worker"):
        if why := obstacle(task.setting):
            log.warning(
                "this worker does not run the task %s, although FENCEWATCH_%s is set: %s Mend that and restart the"
                " worker, unless `fencewatch keeper` runs the task.",
                *(task.name, task.setting, why),
            )
        else:
            tasks.append(task)
    return tasks
