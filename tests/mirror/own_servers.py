"""The team's table on a primary and a standby of its own, which a test may crash or fail over."""

import contextlib
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import psycopg

from fencewatch.demo import servers
from tests.factories.plain_table import KEY, TABLE
from tests.fixtures.processes import wait_until
from tests.fixtures.standby import start_copy
from tests.mirror.team import Team


class OwnServers:
    def __init__(self, backup: Path, started: list[servers.Postgres], stack: contextlib.ExitStack) -> None:
        self._stack = stack
        self.primary = start_copy(backup, started)
        self.standby = start_copy(backup, started, follows=self.primary.url())
        hosts = ",".join(f"127.0.0.1:{one.port}" for one in started)
        self._url = f"postgresql://ops:ops@{hosts}/postgres?target_session_attrs=read-write"
        self.team = self._team_on(self.primary)
        self.team.run(f"{TABLE}; {KEY}; CREATE ROLE ops LOGIN PASSWORD 'ops'; GRANT SELECT ON work_item TO ops")

    def _team_on(self, server: servers.Postgres) -> Team:
        connection = psycopg.connect(server.url(), autocommit=True)
        self._stack.callback(connection.close)
        return Team(superuser=connection, role="ops", url=self._url)

    def cut_off(self) -> None:
        """Wait until the standby has every commit, then stop its replication."""
        standby = self._team_on(self.standby)
        ((written,),) = self.team.run("SELECT pg_current_wal_insert_lsn()")
        self.team.run("CHECKPOINT")
        wait_until(lambda: standby.run(f"SELECT pg_last_wal_replay_lsn() >= '{written}'").fetchone()[0], what="replay")
        standby.run("ALTER SYSTEM SET primary_conninfo = ''")
        standby.run("SELECT pg_reload_conf()")
        wait_until(lambda: not standby.run("SELECT FROM pg_stat_wal_receiver").rowcount, what="the standby is alone")

    def promote(self) -> Team:
        servers.end(self.primary.process, how=signal.SIGQUIT)
        self.team = self._team_on(self.standby)
        self.team.run("SELECT pg_promote()")
        return self.team

    def crash(self) -> Team:
        """Kill a session, so that the primary recovers from a crash under the same postmaster."""
        os.kill(self.team.superuser.info.backend_pid, signal.SIGKILL)
        log = self.primary.folder / "postgres.log"
        wait_until(lambda: log.read_text().count("ready to accept connections") > 1, what="the recovery")
        self.team = self._team_on(self.primary)
        return self.team


@contextlib.contextmanager
def own_servers(backup: Path) -> Iterator[OwnServers]:
    started: list[servers.Postgres] = []
    try:
        with contextlib.ExitStack() as stack:
            yield OwnServers(backup, started, stack)
    finally:
        for server in started:
            servers.end(server.process, how=signal.SIGQUIT)
            servers.erase_postgres(folder=server.folder)
