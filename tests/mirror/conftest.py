"""A team's table in a database of its own, a role that may only read it, and a mirror of it in the test's database."""

import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from django.conf import settings
from django.test import override_settings

from fencewatch.dashboard.watch import settings as of_watch
from fencewatch.workitems.mirror import sync
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table import connection
from fencewatch.workitems.mirror.table.connection import Source
from tests.factories.plain_table import KEY, TABLE
from tests.fixtures.cluster import Cluster, Database
from tests.mirror.attached import Attached
from tests.mirror.own_servers import OwnServers, own_servers
from tests.mirror.team import Team, team_database


@pytest.fixture(scope="session")
def their_database(cluster: Cluster) -> Iterator[Team]:
    with team_database(cluster) as made:
        yield made


@pytest.fixture
def team(their_database: Team) -> Team:
    """The team's database with an empty table in the usual shape, and no earlier test's schema or running statement."""
    their_database.run("RESET ALL")
    # The tests share this role, and a statement keeps running on the server after its test has timed out on it.
    running = f"FROM pg_stat_activity WHERE usename = '{their_database.role}' AND state = 'active'"
    their_database.run(f"SELECT pg_terminate_backend(pid, 5000) {running}")
    schemas = "SELECT quote_ident(nspname) FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$)'"
    for (schema,) in their_database.run(schemas).fetchall():
        their_database.run(f"DROP SCHEMA {schema} CASCADE")
    their_database.run(f"CREATE SCHEMA public; {TABLE}; {KEY}")
    return their_database


@pytest.fixture
def source_at(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str], Source]]:
    """A function that connects to a team's database by its URL, without the pauses and waits of its scans."""
    monkeypatch.setattr(connection, "PAUSE_FACTOR", 0)
    monkeypatch.setattr(sync, "MOVED_SECONDS", 0)
    with ExitStack() as stack:
        yield lambda url: stack.enter_context(closing(Source(connection.parse_url(url), ends=threading.Event())))


@pytest.fixture
def source(team: Team, source_at: Callable[[str], Source]) -> Source:
    return source_at(team.url)


@pytest.fixture
def watch_pages() -> Iterator[None]:
    """Lets this process serve the pages as `fencewatch watch` does."""
    names = ("WATCHES", "ROOT_URLCONF", "MIDDLEWARE", "TEMPLATES", "STORAGES")
    changed: dict[str, Any] = {name: getattr(of_watch, name) for name in names}
    with override_settings(**changed):
        yield


@pytest.fixture
def attach(team: Team, database: Database, source_at, tmp_path: Path) -> Iterator[Callable[..., Attached]]:
    """Attaches the team's table to the test's database, with `fencewatch attach`'s mapping options, and scans it once."""
    with ExitStack() as stack, override_settings():

        def attach(
            *, of: Team = team, url: str = "", may_update: bool = True, scans: bool = True, **options: Any
        ) -> Attached:
            url = url or of.url
            settings.ATTACHED_URL = "" if options.get("is_temporary") else url
            attached = Attached(of, database, source_at(url), stack.enter_context(Mirror.connected()), tmp_path)
            attached.map(may_update=may_update, **options)
            if scans:
                attached.scan()
            return attached

        yield attach


@pytest.fixture
def watch(attach) -> Callable[..., Attached]:
    """Like the fixture `attach`, but temporary and read-only, as under `fencewatch watch`."""
    return partial(attach, is_temporary=True, may_update=False)


@pytest.fixture
def pair(backup: Path) -> Iterator[OwnServers]:
    with own_servers(backup) as started:
        yield started
