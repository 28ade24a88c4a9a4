"""A team's table in a database of its own, a role that may only read it, and a mirror of it in the test's database."""

import secrets
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from typing import Any

import psycopg
import pytest
from django.test import override_settings

from fencewatch.dashboard.watch import settings as of_watch
from fencewatch.workitems.onboarding.watch import source as connection
from fencewatch.workitems.onboarding.watch.source import Source
from tests.factories.plain_table import KEY, TABLE
from tests.fixtures.cluster import ADDRESS, Cluster
from tests.onboarding.watch.team import Team


@pytest.fixture(scope="package")
def their_database(cluster: Cluster) -> Iterator[Team]:
    name = f"team_{secrets.token_hex(4)}"
    cluster.dba.execute(f"CREATE DATABASE {name} TEMPLATE template0 ENCODING 'UTF8'".encode())
    cluster.dba.execute(f"CREATE ROLE {name} LOGIN PASSWORD 'sesame-open'".encode())
    with psycopg.connect(cluster.superuser_url, dbname=name, autocommit=True) as superuser:
        superuser.execute(f"ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO {name}".encode())
        superuser.execute(f"ALTER DEFAULT PRIVILEGES GRANT USAGE ON SCHEMAS TO {name}".encode())
        yield Team(superuser=superuser, role=name, url=f"postgresql://{name}:sesame-open@{ADDRESS}/{name}")
    cluster.dba.execute(f"DROP DATABASE {name} WITH (FORCE)".encode())
    cluster.dba.execute(f"DROP ROLE {name}".encode())


@pytest.fixture
def team(their_database: Team) -> Team:
    """With an empty table in the usual shape."""
    their_database.run(f"DROP SCHEMA public CASCADE; CREATE SCHEMA public; {TABLE}; {KEY}")
    return their_database


@pytest.fixture
def source_at(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str], Source]]:
    """Makes connections that take no pauses."""
    monkeypatch.setattr(connection, "PAUSE_FACTOR", 0)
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
