"""The URL of a later start of `attach`, and its refusal of a second table."""

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest.mock import patch

import psycopg
import pytest

from fencewatch.dashboard.embedded import second_table
from fencewatch.dashboard.embedded.their_url import TheirUrl
from fencewatch.workitems.features.project import environment_file
from fencewatch.workitems.features.setup.setup_steps import ATTACHED
from fencewatch.workitems.mirror.table.connection import CannotWatch, connect, parse_url
from tests.factories.plain_table import TABLE
from tests.fixtures.cluster import Cluster
from tests.mirror.own_servers import OwnServers
from tests.mirror.team import Team

STORED = "postgresql://ops:old@db/shop"
COPY = "CREATE TABLE other (LIKE work_item)"
type Refusal = Callable[..., str]


@pytest.mark.parametrize(
    ("flag", "exported", "expected"),
    [
        (None, None, "postgresql://ops:new@db/shop"),
        (None, "postgresql://ops@db2/shop", "postgresql://ops:new@db2/shop?sslmode=require"),
        (None, "postgresql://ops:own@db/shop", "postgresql://ops:own@db/shop?sslmode=require"),
        ("postgresql://ops@/shop", "postgresql://ops@db2/shop", "postgresql://ops:new@stray:1/shop?sslmode=require"),
    ],
)
def test_the_url_flag_overrides_the_environment_which_overrides_the_file(
    flag: str, exported: str, expected: str
) -> None:
    libpq = {"password": "new", "host": "stray", "port": "1", "sslmode": "require"}
    theirs = TheirUrl.choose(flag=flag, exported=exported, stored=STORED, libpq=libpq)
    assert (theirs.address, theirs.needs_proof) == (parse_url(expected), "@db/" not in expected)
    assert ("overrides PGPASSWORD" in theirs.origin) == (":own@" in expected)


def test_the_keeper_takes_pgpassword_but_ignores_pghostaddr_and_pgdatabase(team: Team, tmp_path: Path) -> None:
    libpq = {"PGPASSWORD": "sesame-open", "PGHOSTADDR": "127.0.0.2", "PGDATABASE": "stray"}
    with patch.dict(os.environ, libpq, FENCEWATCH_ENV_FILE=str(tmp_path / "fencewatch.env")):
        environment_file.write({ATTACHED: team.url.replace("sesame-open", "old").rpartition("/")[0]})
        environment_file.load(process="keeper")
        with connect(parse_url(os.environ[ATTACHED])) as connection:
            assert (connection.info.hostaddr, connection.info.dbname) == ("127.0.0.1", team.role)


@pytest.fixture
def refusal(superuser: psycopg.Connection, team: Team) -> Refusal:
    def refusal(table: str = "work_item", *, url: str = team.url, stored: str | None = team.url) -> str:
        try:
            second_table.refuse(superuser, TheirUrl.choose(flag=url, exported=None, stored=stored, libpq={}), table)
        except CannotWatch as error:
            return str(error)
        return ""

    return refusal


@pytest.mark.parametrize(
    ("change", "table", "first"),
    [
        (COPY, "other", "public.work_item"),
        (f"{COPY}; ALTER TABLE work_item RENAME TO jobs", "other", "public.jobs"),
        (f"{COPY}; DROP TABLE work_item", "other", ""),
        (f"{COPY}; ALTER TABLE work_item RENAME TO former; ALTER TABLE other RENAME TO work_item", "work_item", ""),
        ("ALTER TABLE work_item RENAME TO jobs; CREATE VIEW work_item AS TABLE jobs", "jobs", ""),
    ],
)
def test_a_second_table_is_refused_while_the_first_table_exists(
    attach, team: Team, refusal: Refusal, change: str, table: str, first: str
) -> None:
    attach()
    team.run(change)
    assert refusal(table).partition(",")[0] == (first and f"this installation mirrors {first}")


@pytest.fixture
def staging(cluster: Cluster, team: Team) -> Iterator[str]:
    cluster.dba.execute(f"CREATE DATABASE {team.role}_staging TEMPLATE template0".encode())
    with psycopg.connect(cluster.superuser_url, dbname=f"{team.role}_staging") as connection:
        connection.execute(f"{TABLE}; GRANT SELECT ON work_item TO {team.role}".encode())
    yield f"{team.url}_staging"
    cluster.dba.execute(f"DROP DATABASE {team.role}_staging WITH (FORCE)".encode())


def test_another_database_is_refused_until_the_first_is_given_up(attach, team: Team, refusal: Refusal, staging) -> None:
    attach()
    for stored in (team.url, team.url.replace("-open", "-outdated"), None):
        said = refusal(url=staging, stored=stored)
        assert ("in another folder" in said, "sesame" in said) == (True, False)
    assert refusal(url=f"{team.url}?hostaddr=127.0.0.1") == ""
    assert refusal(url=staging, stored=staging) == "", "the file was changed"
    team.run(f"REVOKE SELECT ON work_item FROM {team.role}")
    assert refusal(url=staging) == ""


def test_a_standby_is_accepted_but_a_promoted_copy_is_refused_while_the_primary_runs(
    attach, pair: OwnServers, refusal: Refusal
) -> None:
    attach(of=pair.team)
    pair.cut_off()
    first, second = (server.url(role="ops", password="ops") for server in (pair.primary, pair.standby))
    assert refusal(url=second, stored=first) == ""
    with psycopg.connect(pair.standby.url()) as connection:
        connection.execute("SELECT pg_promote()")
    assert "still exists" in refusal(url=second, stored=first)
    pair.primary.stop()
    assert refusal(url=second, stored=first) == ""
