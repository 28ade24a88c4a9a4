"""Leader election by an advisory lock, so that only one of several equal processes runs the periodic tasks.

The election only avoids redundant work: two concurrent runs of a task are safe. The SQL is in leader_election.sql.
"""

import logging
import time
from threading import Event, Thread
from typing import Any

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from fencewatch.workitems.conf.databases import MAIN, NAME_KEY

log = logging.getLogger(__name__)

POLL_SECONDS = 1.0
TRUSTED_SECONDS = 4.0  # after a poll; the server closes a session that is idle for five
IS_LEADER, IS_FOLLOWER = "is the leader", "is a follower"  # in the log


class LeaderElection(Thread):
    """A thread that competes for a database lock every second, to make its process the one that runs periodic tasks."""

    def __init__(self, name: str, *, using: str = "keeper") -> None:
        super().__init__(name=name, daemon=True)
        self._using = using
        self._leader_until = 0.0
        self._steps_down = False
        self._stopped = Event()
        self._logged = ""

    def is_leader(self) -> bool:
        """Return whether this process runs the periodic tasks. Leadership lapses if unconfirmed for TRUSTED_SECONDS."""
        return not self._steps_down and time.monotonic() < self._leader_until

    def step_down(self) -> None:
        """Give up leadership for two seconds, so that another process can take it."""
        self._steps_down = True

    def stop(self) -> None:
        """Stop competing to run the periodic tasks, and give up leadership if this process has it."""
        self._stopped.set()

    def run(self) -> None:
        """Try every second to become or remain the process that runs the periodic tasks, until `stop` is called."""
        connection = connections[self._using].copy()
        # Detect a network partition within seconds, so that this process reconnects soon after it heals.
        connection.settings_dict["OPTIONS"] |= {
            "application_name": "fencewatch turn",
            "keepalives_idle": 2,
            "keepalives_interval": 1,
            "keepalives_count": 3,
            "tcp_user_timeout": 5_000,
        }
        while not self._stopped.is_set():
            try:
                self._poll(connection)
            except Exception as error:  # noqa: BLE001 - without this thread, the process would never work again
                self._release(connection)
                self._log_change(f"cannot take part in the leader election ({type(error).__name__})", logging.WARNING)
            self._after_poll()
            self._stopped.wait(POLL_SECONDS)
            if self._steps_down:
                self._release(connection)
                self._stopped.wait(2 * POLL_SECONDS)
        self._release(connection)
        self._after_poll()

    def _poll(self, connection: BaseDatabaseWrapper) -> None:
        with connection.cursor() as cursor:
            polled_at = time.monotonic()
            is_leader = self._take_turn(cursor)
        self._leader_until = polled_at + TRUSTED_SECONDS if is_leader else 0.0
        self._log_change(IS_LEADER if is_leader else IS_FOLLOWER)

    def _take_turn(self, cursor: Any) -> bool:
        """Become or remain the leader if that is possible, and return whether this process leads."""
        cursor.execute("SELECT fencewatch.take_turn(%s)", [self.name])
        return bool(cursor.fetchone()[0])

    def _after_poll(self) -> None:
        """Act on `is_leader`, without blocking. This is called after each poll, even a failed one, and at the end."""

    def _release(self, connection: BaseDatabaseWrapper) -> None:
        self._leader_until, self._steps_down = 0.0, False
        connection.close()

    def _log_change(self, status: str, level: int = logging.INFO) -> None:
        if status != self._logged:
            self._logged = status
            database = connections.settings[self._using].get(NAME_KEY, MAIN)
            log.log(level, "this %s %s in the database %s", self.name.partition("/")[0], status, database)
