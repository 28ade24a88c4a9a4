"""Turn: of several processes with the same duties, a lock of the database lets one work. See leader_election.sql.

It only saves work. Nothing depends on it for safety, since two runs of a duty at the same time do no harm.
"""

import logging
import time
from threading import Event, Thread

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from fencewatch.workitems.conf.databases import MAIN, NAME_KEY

log = logging.getLogger(__name__)

ASK_SECONDS = 1.0
TRUSTED_SECONDS = 4.0  # after a question; the server waits five for the next one


class Turn(Thread):
    """Asks for a turn every second, on a connection of its own."""

    def __init__(self, name: str, *, using: str = "keeper") -> None:
        super().__init__(name=name, daemon=True)
        self._using = using
        self._mine_until = 0.0
        self._passes = False
        self._ends = Event()
        self._said = ""

    def is_mine(self) -> bool:
        """Whether this process has the turn. After a freeze it has not, until the database says so again."""
        return not self._passes and time.monotonic() < self._mine_until

    def pass_on(self) -> None:
        """Let another process have the turn. If none takes it, this one does so again."""
        self._passes = True

    def end(self) -> None:
        """Give the turn up for good."""
        self._ends.set()

    def run(self) -> None:
        """Ask until `end`."""
        connection = connections[self._using].copy()
        # Notice a cut network in seconds, so that this process asks again soon after it is mended.
        connection.settings_dict["OPTIONS"] |= {
            "application_name": "fencewatch turn",
            "keepalives_idle": 2,
            "keepalives_interval": 1,
            "keepalives_count": 3,
            "tcp_user_timeout": 5_000,
        }
        while not self._ends.is_set():
            try:
                self._ask(connection)
            except Exception as error:  # noqa: BLE001 - without this thread, the process would never work again
                self._let_go(connection)
                self._say(f"cannot ask for the turn ({type(error).__name__})", logging.WARNING)
            self._ends.wait(ASK_SECONDS)
            if self._passes:
                self._let_go(connection)
                self._ends.wait(2 * ASK_SECONDS)
        self._let_go(connection)

    def _ask(self, connection: BaseDatabaseWrapper) -> None:
        with connection.cursor() as cursor:
            asked_at = time.monotonic()
            cursor.execute("SELECT fencewatch.take_turn(%s)", [self.name])
            (is_mine,) = cursor.fetchone()
        self._mine_until = asked_at + TRUSTED_SECONDS if is_mine else 0.0
        self._say("has the turn" if is_mine else "waits for the turn")

    def _let_go(self, connection: BaseDatabaseWrapper) -> None:
        self._mine_until, self._passes = 0.0, False
        connection.close()

    def _say(self, news: str, level: int = logging.INFO) -> None:
        if news != self._said:
            self._said = news
            database = connections.settings[self._using].get(NAME_KEY, MAIN)
            log.log(level, "this %s %s in the database %s", self.name.partition("/")[0], news, database)
