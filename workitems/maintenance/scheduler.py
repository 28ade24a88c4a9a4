"""Duties: what is done regularly beside the items, such as the sweep. Under Celery, beat starts them.

Each duty is a function without arguments. If it is left out once, the next time does its work, and two at the same time
do no harm. While the database is suspended, most of them are left out.
"""

import logging
import time
from collections.abc import Callable, Iterable
from functools import wraps
from importlib import import_module
from queue import SimpleQueue
from threading import Event, Thread

from django.db import close_old_connections, connections

from fencewatch.workitems.conf import options
from fencewatch.workitems.db import shards
from fencewatch.workitems.db.restore import marks

log = logging.getLogger(__name__)

STUCK_SECONDS = 900.0
OFTEN_SECONDS = 5.0  # such a duty keeps its connection: a new one costs the server far more than the duty itself
# In which package each duty is.
PACKAGES = {
    "sweep": "worker",
    "reconcile": "worker",
    "check": "worker",
    "seal": "audit",
    "publish": "audit",
    "notify": "alerting.notifications",
    "relay": "messages",
    "forget": "retention",
    "retain": "retention",
    "archive": "retention",
    "erase": "retention",
    "batches": "operations",
    "count": "alerting.metrics",
    "prove": "readiness",
    "find_twins": "operations.duplicates",
    "carry": "cluster.sharding",
}
# Those that need the code of the job types, or no more packages than a worker has. A worker inside another project does
# these; `fencewatch keeper` does all that need no such code.
OF_WORKERS = tuple(duty for duty in PACKAGES if duty not in ("seal", "publish", "notify", "relay"))
OF_KEEPERS = tuple(duty for duty in PACKAGES if duty not in ("reconcile", "check", "prove"))
# These run in a suspended database too. `publish`, `notify` and `carry` decide by themselves what may leave it.
WHILE_SUSPENDED = ("seal", "count", "publish", "notify", "carry")
_ROLES = {"reconcile": "reconciler", "check": "reconciler", "prove": "worker"}  # all others work as the keeper
_SETTINGS = {"publish": "AUDIT_PUBLISH", "notify": "NOTICES", "relay": "MESSAGES"}  # without it, a duty does nothing


def function_of(duty: str) -> Callable[[], None]:
    """The function of a duty, which compares the high-water mark first. Its module is imported now."""
    function: Callable[[], None] = getattr(import_module(f"fencewatch.workitems.{PACKAGES[duty]}.tasks"), duty)

    @wraps(function)
    def unless_suspended() -> None:
        if _may_run(duty):
            function()

    return unless_suspended


def _may_run(duty: str) -> bool:
    if (duty in _SETTINGS and not getattr(options, _SETTINGS[duty])) or (duty == "carry" and not shards.is_sharded()):
        return False  # it needs no connection then
    using = _ROLES.get(duty, "keeper")
    try:
        connections[using].close_if_unusable_or_obsolete()
        return marks.check_in(using=using) is None or duty in WHILE_SUSPENDED
    except Exception as error:  # not raised, because Celery would print the message
        log.error("%s ended early", duty, exc_info=error)
        return duty == "carry"  # it asks each database by itself, and goes on with those that answer


def equipment() -> str:
    """The end of a turn's name: the settings that this process has, of those without which a duty does nothing."""
    return "".join(f"/{name}" for name in _SETTINGS.values() if getattr(options, name))


def pause_of(duty: str) -> float:
    """The seconds between two starts of a duty."""
    return float(getattr(options, f"{duty.upper()}_EVERY_SECONDS"))


class Scheduler(Thread):
    """Starts each duty in a thread of its own, so that none of them waits for another.

    `are_mine`: whether this process has the turn now (leader_election.py).
    """

    def __init__(self, duties: Iterable[str] = PACKAGES, *, are_mine: Callable[[], bool]) -> None:
        super().__init__(name="duties", daemon=True)
        self._are_mine = are_mine
        self._ends = Event()
        self._runners: dict[str, _Runner] = {}
        self._pauses = {duty: pause_of(duty) for duty in duties}
        self._due_at = {duty: time.monotonic() + pause for duty, pause in self._pauses.items()}

    def run(self) -> None:
        """Start what is due until `end`."""
        while not self._ends.wait(0.5):
            for duty in self._pauses:
                if not self._are_mine():
                    self._dismiss(duty)  # its connection may lead to a server that is gone
                elif self._due_at[duty] <= time.monotonic():
                    self._start(duty)
        for duty in self._pauses:
            self._dismiss(duty)

    def end(self) -> None:
        """Start nothing more."""
        self._ends.set()

    def _start(self, duty: str) -> None:
        if duty in self._runners and self._runners[duty].is_busy:
            if time.monotonic() - self._due_at[duty] <= STUCK_SECONDS:
                return
            log.error("%s has not ended for many minutes; another one is started beside it", duty)
            self._dismiss(duty)
        if duty not in self._runners:
            # The other duties run the code of job types, which may change a session.
            self._runners[duty] = _Runner(
                duty, stays_connected=duty in OF_KEEPERS and self._pauses[duty] <= OFTEN_SECONDS
            )
            self._runners[duty].start()
        self._due_at[duty] = time.monotonic() + self._pauses[duty]
        self._runners[duty].once_more()

    def _dismiss(self, duty: str) -> None:
        if runner := self._runners.pop(duty, None):
            runner.end()


class _Runner(Thread):
    """The thread of one duty."""

    def __init__(self, duty: str, *, stays_connected: bool) -> None:
        super().__init__(name=duty, daemon=True)
        self.is_busy = False
        self._stays_connected = stays_connected
        self._goes_on: SimpleQueue[bool] = SimpleQueue()

    def once_more(self) -> None:
        self.is_busy = True
        self._goes_on.put(True)

    def end(self) -> None:
        self._goes_on.put(False)

    def run(self) -> None:
        while self._goes_on.get():
            try:
                close_old_connections()
                function_of(self.name)()
            except BaseException as error:  # such as SystemExit, which must not end this thread
                log.error("%s ended early", self.name, exc_info=error)
            if not self._stays_connected:
                connections.close_all()
            self.is_busy = False
        connections.close_all()
