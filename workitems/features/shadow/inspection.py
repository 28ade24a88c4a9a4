"""Queries Celery workers by remote control. The only change made to them is to enable task events temporarily."""

import logging
import re
import time
from collections.abc import Iterable
from contextlib import suppress
from queue import SimpleQueue
from threading import Event, Thread
from typing import Any

from celery import Celery
from kombu import Connection
from kombu.exceptions import OperationalError

from fencewatch.workitems.features.shadow.facts import Facts

log = logging.getLogger(__name__)

EVENTS_EVERY_SECONDS = 5.0
FACTS_EVERY_SECONDS = 60.0
REPLY_SECONDS = 1.0
# Each broker's default visibility timeout, in seconds.
REDELIVERY_SECONDS = {"redis": 3600.0, "rediss": 3600.0, "sentinel": 3600.0, "sqs": 1800.0}
_TASK = re.compile(r"(.+) \[(.*)\]")
type Answers = dict[str, Any]


class WorkerPoller(Thread):
    """A thread that polls Celery workers, since their replies can take a second. Results go into the queue `found`."""

    def __init__(self, app: Celery, url: str) -> None:
        super().__init__(name="questions", daemon=True)
        self.found: SimpleQueue[tuple[str, Any]] = SimpleQueue()
        self.switched_on: set[str] = set()
        self._app = app
        self._url = url
        self._ends = Event()
        self._wakes = Event()
        self._due_facts = 0.0
        self._to_look_up: dict[str, list[str]] = {}

    def run(self) -> None:
        """Poll the Celery workers for their settings and running tasks until `end` is called."""
        while not self._ends.is_set():
            try:
                with self._app.connection_for_write(self._url) as connection:
                    while not self._ends.is_set():
                        self._wakes.clear()
                        self._poll(connection)
                        self._wakes.wait(EVENTS_EVERY_SECONDS)
            except Exception as error:  # noqa: BLE001  # from any transport; the watcher reports an unreachable broker
                log.info("the workers could not be queried: %s", type(error).__name__)
                self._ends.wait(1)

    def end(self) -> None:
        """Stop polling, and disable task events on the workers for which this thread enabled them."""
        self._ends.set()
        self._wakes.set()
        self.join(10)
        if self.switched_on:
            with suppress(OperationalError), self._app.connection_for_write(self._url) as connection:
                connection.ensure_connection(max_retries=0)  # if the broker is unreachable, events stay enabled
                self._app.control.broadcast(
                    "disable_events", destination=sorted(self.switched_on), connection=connection
                )

    def poll_now(self) -> None:
        """Poll the Celery workers now, so that a newly started one gets its task events enabled without delay."""
        self._wakes.set()

    def look_up(self, running: dict[str, list[str]]) -> None:
        """Have this thread ask Celery workers whether the task ids in `running`, keyed by worker, are still running."""
        self._to_look_up = running

    def _poll(self, connection: Connection) -> None:
        replies = self._app.control.broadcast("enable_events", reply=True, timeout=REPLY_SECONDS, connection=connection)
        confirmed = {name: said["ok"] for reply in replies or () for name, said in reply.items() if "ok" in said}
        self.found.put(("sending", set(confirmed)))
        new = {name for name, said in confirmed.items() if said == "task events enabled"}
        inspect = self._app.control.inspect(timeout=REPLY_SECONDS, connection=connection)
        if new:
            self.switched_on |= new
            self.found.put(("switched_on", new))
        if new or time.monotonic() > self._due_facts:
            self._due_facts = time.monotonic() + FACTS_EVERY_SECONDS
            # No event will announce the tasks that are already running.
            self.found.put(("active", inspect.active(safe=True) or {}))
            if facts := facts_of(self._url, inspect.conf() or {}, registered(inspect)):
                self.found.put(("facts", facts))
        for process, task_ids in self._to_look_up.items():
            name = process.partition("/")[0]
            answer = self._app.control.inspect(
                destination=[name], timeout=REPLY_SECONDS, connection=connection
            ).query_task(*task_ids[:200])
            if answer and name in answer:
                self.found.put(("ended", (process, set(task_ids[:200]) - set(answer[name]))))
        self._to_look_up = {}


def registered(inspect: Any) -> dict[str, dict[str, str]]:
    """Return each registered Celery task's acks_late, reject_on_worker_lost and send_events, keyed by task name."""
    tasks = {}
    for listed in (inspect.registered("acks_late", "reject_on_worker_lost", "send_events") or {}).values():
        for match in filter(None, map(_TASK.fullmatch, listed)):
            tasks[match[1]] = dict(part.partition("=")[::2] for part in match[2].split())
    return tasks


def facts_of(url: str, settings: Answers, tasks: dict[str, dict[str, str]]) -> Facts | None:
    """Build `Facts` from the broker's URL and the Celery workers' and tasks' settings. None if no worker replied."""
    if not settings:
        return None

    def values(setting: str) -> list[Any]:
        """Return each Celery worker's value of a setting, whose name may have a prefix such as CELERY_."""
        return [value for one in settings.values() for name, value in one.items() if name.lower().endswith(setting)]

    options = [found for found in values("broker_transport_options") if isinstance(found, dict)]
    limits = [float(found["visibility_timeout"]) for found in options if "visibility_timeout" in found]

    def named(setting: str, value: str) -> tuple[str, ...]:
        return tuple(sorted(task for task, has in tasks.items() if has.get(setting) == value))

    return Facts(
        redelivery_seconds=min(limits, default=REDELIVERY_SECONDS.get(url.partition(":")[0])),
        acked_late=named("acks_late", "True"),
        put_back=named("reject_on_worker_lost", "True"),
        silent_tasks=named("send_events", "False"),
        tells_sent=any(values("task_send_sent_event")),
    )


def of_active(answers: Answers) -> Iterable[tuple[str, str, str, float]]:
    """Yield (worker, task id, task name, start time on the worker's clock) from the replies to `inspect.active`."""
    for name, running in answers.items():
        for task in running:
            if task.get("id") and task.get("time_start"):
                yield name, task["id"], str(task.get("name")), float(task["time_start"])
