"""The main loop of `fencewatch shadow`: consumes Celery's events, and stores the results every two seconds."""

import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from celery import Celery
from celery.events import EventReceiver
from django.db import Error as DatabaseError
from django.db import connections
from kombu.exceptions import OperationalError

from fencewatch.workitems.features.brokers import AMQP, kind_of
from fencewatch.workitems.features.shadow import inspection
from fencewatch.workitems.features.shadow.facts import Facts
from fencewatch.workitems.features.shadow.findings import Finding
from fencewatch.workitems.features.shadow.inspection import WorkerPoller
from fencewatch.workitems.features.shadow.ledger import Count, Ledger
from fencewatch.workitems.features.shadow.record import Record
from fencewatch.workitems.features.shadow.workers import Workers

REPORT_SECONDS = 2.0
BEHIND_SECONDS = 5.0
"""While events arrive with more lag than this, no finding is decided."""
LONG_SECONDS = 60.0
"""Runs older than this are checked with their worker, since some runs end without an event."""

type Tell = Callable[[dict[str, Count], list[Finding], Facts], None]


class Receiver(EventReceiver):
    """A Celery event receiver that passes events on unmodified, without adjusting their clocks."""

    def __init__(self, *arguments: Any, take: Callable[[dict[str, Any]], None], tick: Callable[[], None], **more: Any):
        super().__init__(*arguments, **more)
        self._take = take
        self._tick = tick

    def on_iteration(self) -> None:
        """Let `fencewatch shadow` do its periodic work. Celery calls this at least once a second, even when idle."""
        self._tick()

    def _receive(self, body: Any, message: Any) -> None:
        for event in body if isinstance(body, list) else (body,):
            self._take(event)


class Watcher:
    """Observes one Celery application, and every two seconds passes run counts and repeated or lost runs to `tell`."""

    def __init__(self, url: str, *, record: Record, tell: Tell, say: Callable[[str], None]) -> None:
        self._app = Celery("fencewatch-shadow", broker=url, amqp=AMQP, set_as_current=False)
        self._url = url
        self._record = record
        self._tell = tell
        self._say = say
        self._ledger = Ledger()
        self._workers = Workers()
        self._poller = WorkerPoller(self._app, url)
        self._facts = Facts()
        self._receiver: Receiver | None = None
        self._report_at = 0.0
        self._reported_at = time.monotonic()
        self._events = 0
        self._lag = 0.0
        self._missing = 0
        self._ends = False
        self._failure = ""  # the last connection error that was printed
        self._unwritten: tuple[dict[str, Count], list[Finding]] | None = None

    def run(self) -> None:
        """Consume Celery events until `end` is called. Raises TakenOver if another process replaces this one."""
        self._poller.start()
        try:
            while not self._ends:
                self._receive()
        finally:
            self._poller.end()

    def end(self) -> None:
        """Ask this watcher to stop consuming Celery events. Safe to call from a signal handler."""
        self._ends = True
        if self._receiver is not None:
            self._receiver.should_stop = True

    def _receive(self) -> None:
        """Consume Celery events until this watcher is stopped or the broker connection breaks."""
        with self._app.connection_for_read(self._url) as connection:
            errors: Any = (OperationalError, *connection.connection_errors, *connection.channel_errors)
            try:
                connection.ensure_connection(max_retries=1, timeout=5)
                self._receiver = Receiver(connection, app=self._app, accept={"json"}, take=self._take, tick=self._tick)
                self._workers.heard_nothing(since=time.monotonic())
                self._workers.start_counting()
                received: Any = self._receiver
                for _ in received.consume(limit=None):
                    pass
            except errors as error:
                self._receiver = None
                if self._failure != kind_of(error):
                    self._failure = kind_of(error)
                    self._say(
                        f"No connection to the broker ({self._failure}). Check that it runs, and its URL and"
                        " password. Trying again until it works."
                    )
                time.sleep(1)

    def _take(self, event: dict[str, Any]) -> None:
        now = time.monotonic()
        self._events += 1
        kind = event.get("type", "")
        if kind == "task-sent":  # from the application itself, not from a worker
            self._ledger.take(event, process="", at=now)
            return
        worker = self._workers.of(event, now=now)
        if kind == "worker-online":
            self._poller.poll_now()
        at = self._workers.happened_at(worker, event, now=now)
        self._lag = max(self._lag, now - at)
        self._workers.count(worker, event, now=now)
        if kind.startswith("task-"):
            self._ledger.take(event, process=worker.process, at=at)
        if now > self._report_at:
            self._tick()

    def _tick(self) -> None:
        """Look for repeated and lost Celery task runs and store the results, at most once every REPORT_SECONDS."""
        now = time.monotonic()
        if now < self._report_at:
            return
        self._failure = ""
        self._report_at = now + REPORT_SECONDS
        while not self._poller.found.empty():
            self._apply_reply(*self._poller.found.get())
        is_behind = self._lag > BEHIND_SECONDS
        if not is_behind:
            for worker in self._workers.ended(now=now):
                self._ledger.process_ended(worker.process, at=worker.heard_at)
            self._ledger.settle(now=now, heard=self._workers.heard())
        self._poller.look_up(self._ledger.running_since(now - LONG_SECONDS))
        self._missing = self._workers.missing(now=now)
        passed, self._reported_at = now - self._reported_at, now
        self._facts = replace(
            self._facts,
            workers=len(self._workers.watched),
            events_per_second=round(self._events / max(passed, 0.001), 1),
            behind_seconds=round(self._lag, 1) if is_behind else 0.0,
            missing=self._missing,
        )
        self._events, self._lag = 0, 0.0
        self._write(sees_all=not is_behind)

    def _write(self, *, sees_all: bool) -> None:
        """Store new Celery run counts and repeated or lost runs. After a database error, keep them for a retry."""
        try:
            self._record.report(self._facts, sees_all=sees_all, is_whole=not self._missing)
            if self._unwritten is None:
                self._unwritten = self._ledger.collect()
            self._record.add(*self._unwritten, self._facts)
        except DatabaseError as error:
            self._say(f"The database is unreachable ({type(error).__name__}). Trying again.")
            connections["keeper"].close()
            return
        counts, findings = self._unwritten
        self._unwritten = None
        self._tell(counts, findings, self._facts)

    def _apply_reply(self, kind: str, answer: Any) -> None:
        now = time.monotonic()
        if kind == "sending":
            self._workers.confirm_sending(answer)
        elif kind == "switched_on":
            self._workers.start_counting()
        elif kind == "facts":
            self._facts = answer
            self._ledger.acked_late = frozenset(answer.acked_late)
            self._ledger.put_back = frozenset(answer.put_back)
            self._workers.counts_events = not answer.silent_tasks
        elif kind == "ended":
            process, task_ids = answer
            self._ledger.end_unseen(task_ids, process=process, at=now)
        elif kind == "active":
            by_name = {worker.name: worker for worker in self._workers.present}
            for name, task_id, task, began_at in inspection.of_active(answer):
                if worker := by_name.get(name):
                    at = min(worker.clock.convert(began_at), now)
                    self._ledger.found_running(task_id, task, process=worker.process, began_at=at)
