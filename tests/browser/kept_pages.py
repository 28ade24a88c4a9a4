"""One gunicorn for many tests in a browser, because its start takes longer than most of them."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from django.db import connections

from fencewatch.demo import servers
from tests.fixtures.cluster import Database
from tests.fixtures.processes import Pages, pages_at, wait_until
from tests.fixtures.warm import start_python

PORTS = 20
OF_SESSIONS = """
SELECT {} FROM pg_stat_activity
 WHERE datname = current_database() AND usename IN ('fencewatch_web', 'fencewatch_accounts')
"""


def end_sessions(database: Database) -> None:
    """End the sessions of the pages, so that the database can be emptied. The next request opens new ones."""
    for alias in ("default", "accounts"):
        connections[alias].close()
    database.superuser.execute(OF_SESSIONS.format("pg_terminate_backend(pid)"))
    wait_until(lambda: not database.superuser.execute(OF_SESSIONS.format("pid")).fetchone(), what="they ended")


@dataclass(kw_only=True)
class KeptPages:
    """
    Runs for as long as tests get the same database. Each test gets another port, so that the browser has stored nothing
    for it.
    """

    log: Path
    _running: Pages | None = None
    _database: str = ""
    _unused: list[int] = field(default_factory=list)

    def take(self, database: Database) -> Pages:
        """The pages on this database, at a port that no test has used."""
        if self._running is None or self._database != database.name or not self._unused:
            self._running = self._start(database)
        return Pages(url=f"http://127.0.0.1:{self._unused.pop()}", process=self._running.process, log=self.log)

    def stop(self) -> None:
        if self._running is not None:
            servers.end(self._running.process, seconds=15)

    def _start(self, database: Database) -> Pages:
        def start(*arguments: str, **variables: str | None) -> tuple[Any, Path]:
            changed = {**database.environment, **variables}
            environment = {name: value for name, value in changed.items() if value is not None}
            binds = [f"--bind=127.0.0.1:{port}" for port in self._unused]
            return start_python([*arguments, *binds], environment=environment, log=self.log), self.log

        self.stop()
        self._database, self._unused = database.name, list({servers.free_port() for _ in range(PORTS)})
        # Without a pool, which would wait for a second at each session that was ended.
        return pages_at(self._unused[0], start, FENCEWATCH_POOL_SIZE="0")
