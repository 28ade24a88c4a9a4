"""A streaming replica that a test can hold back, cut off, freeze and stop. And what pages say about it."""

import html
import os
import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pytest
from django.db import connections
from psycopg import sql

from fencewatch.demo import servers
from fencewatch.workitems.conf import databases
from fencewatch.workitems.features.cluster.replicas import monitor
from tests.factories.actions import WHY
from tests.fixtures.processes import wait_until
from tests.fixtures.standby import SETTINGS, start_copy

CURRENT = "from the replica, up to date"


@dataclass
class Standby:
    """`primary`: a superuser's session on the server that it follows."""

    server: servers.Postgres
    primary: Any

    def ask(self, statement: Any) -> Any:
        with psycopg.connect(self.server.url(), autocommit=True) as connection:
            cursor: Any = connection.execute(statement)
            return cursor.description and cursor.fetchone()[0]

    def address(self, database: str) -> str:
        return f"127.0.0.1:{self.server.port}/{database}"

    def catch_up(self) -> None:
        # A commit that has written something sends all of the log at once.
        commit = "SELECT pg_logical_emit_message(true, 'test', '')"
        (written,) = self.primary.execute(commit).fetchone()
        wait_until(lambda: self.ask(f"SELECT pg_last_wal_replay_lsn() > '{written}'"), what="the replica caught up")

    def become_known(self, database: str = "main") -> None:
        """Wait until it has everything until now, and this process can tell that."""
        (now,) = self.primary.execute("SELECT clock_timestamp()").fetchone()
        watching = monitor.monitor_of(database)
        wait_until(lambda: any(one.at > now for one in watching._positions), what="a look of the watch")
        self.catch_up()

    @contextmanager
    def held_back(self, database: str = "main") -> Iterator[None]:
        """It has everything until now, and replays nothing more."""
        self.become_known(database)
        self.ask("SELECT pg_wal_replay_pause()")
        try:
            wait_until(lambda: self.ask("SELECT pg_get_wal_replay_pause_state()") == "paused", what="the pause")
            yield
        finally:
            self.ask("SELECT pg_wal_replay_resume()")

    def set(self, name: str, value: str) -> None:
        self.ask(sql.SQL("ALTER SYSTEM SET {} = {}").format(sql.Identifier(name), value))
        self.ask("SELECT pg_reload_conf()")

    @contextmanager
    def cut_off(self) -> Iterator[None]:
        before = self.ask("SHOW primary_conninfo")
        self.set("primary_conninfo", "")
        try:
            wait_until(lambda: not self.ask("SELECT count(*) FROM pg_stat_wal_receiver"), what="the cut")
            yield
        finally:
            self.set("primary_conninfo", before)

    @contextmanager
    def stopped(self) -> Iterator[None]:
        self.server.stop()
        try:
            yield
        finally:
            self.server = servers.start_postgres(folder=self.server.folder, port=self.server.port, settings=SETTINGS)

    @contextmanager
    def silent(self) -> Iterator[None]:
        """It answers nothing and closes nothing."""
        pids = [self.server.process.pid, *self.ask("SELECT array_agg(pid) FROM pg_stat_activity")]
        try:
            _send(signal.SIGSTOP, pids)
            yield
        finally:
            _send(signal.SIGCONT, pids)


def _send(number: int, pids: list[int]) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


@contextmanager
def following(backup: Path, server: servers.Postgres, superuser: Any) -> Iterator[Standby]:
    made = Standby(start_copy(backup, [], follows=server.url()), superuser)
    try:
        made.catch_up()
        yield made
    finally:
        made.server.stop()
        servers.erase_postgres(folder=made.server.folder)


@contextmanager
def replicas_at(addresses: str) -> Iterator[None]:
    """Give this process the aliases that it would have with this FENCEWATCH_REPLICAS."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("FENCEWATCH_REPLICAS", addresses)
        patch.setattr(monitor, "EVERY_SECONDS", 0.05)
        patch.setattr(monitor, "FIRST_SECONDS", 30)
        added = databases.replicas_of(connections.settings)
        connections.settings.update(added)
        try:
            yield
        finally:
            _stop_monitors()
            for alias in added:
                connections[alias].close()
                del connections[alias], connections.settings[alias]


def source(page: Any) -> str:
    """The line in which a page says what it was read from."""
    assert page.status_code == 200
    (line,) = re.findall(r'<p id="source">(.*?)</p>', page.content.decode())
    return str(line)


def await_source(client: Any, words: str) -> None:
    """Wait until pages say this. All pages until then must work."""
    wait_until(lambda: words in source(client.get("/workers/")), what=words)


def forms(page: Any) -> dict[str, dict[str, str]]:
    """The hidden fields of each form that is sent by POST, by its address."""
    found = re.findall(r'<form [^>]*method="post" action="([^"]*)"(.*?)</form>', page.content.decode(), re.DOTALL)
    hidden = re.compile(r'<input type="hidden" name="(\w+)" value="([^"]*)">')
    return {to: {name: html.unescape(value) for name, value in hidden.findall(form)} for to, form in found}


def send(client: Any, page: Any, ending: str, **given: Any) -> Any:
    """Send the form of this page whose address has this last part."""
    ((to, fields),) = [(to, fields) for to, fields in forms(page).items() if to.endswith(f"/{ending}/")]
    return client.post(to, fields | {"reason": WHY} | given)


def _stop_monitors() -> None:
    with monitor._lock:
        while monitor._monitors:
            _, thread = monitor._monitors.popitem()
            thread.ends_at = 0
            thread.join()
