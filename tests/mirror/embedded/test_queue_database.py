"""Rails 8 keeps Solid Queue in a second database. A start with the application's URL names it."""

import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import psycopg
import pytest

from fencewatch.dashboard.embedded.their_url import TheirUrl
from fencewatch.demo import servers
from fencewatch.workitems.mirror.table import connection
from tests.fixtures.attach_folder import Folder
from tests.fixtures.cluster import Cluster
from tests.mirror.libraries.solid_queue import _RAILS_TABLES
from tests.mirror.starting import given, refusal, start
from tests.mirror.team import Team

LIKE_A_QUEUE = "CREATE TABLE deliveries (id serial PRIMARY KEY, status text, attempts int, last_error text)"
type AddDatabase = Callable[..., str]


@pytest.fixture
def add_database(
    team: Team, cluster: Cluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> Iterator[AddDatabase]:
    """Leave the team's database without a queue, and return a function that adds a database with these tables."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(connection, "PAUSE_FACTOR", 0)
    team.run("DROP TABLE work_item")

    def add(name: str, tables: str = _RAILS_TABLES) -> str:
        cluster.dba.execute(f"CREATE DATABASE {name} TEMPLATE template0".encode())
        stack.callback(cluster.dba.execute, f"DROP DATABASE {name} WITH (FORCE)".encode())
        with psycopg.connect(cluster.superuser_url, dbname=name) as made:
            made.execute(f"{tables}; GRANT ALL ON ALL TABLES IN SCHEMA public TO {team.role}".encode())
        return name

    with ExitStack() as stack:
        yield add


def commands_in(said: str) -> list[list[str]]:
    return [shlex.split(line) for line in said.splitlines() if line.startswith("  fencewatch ")]


def table_of(words: list[str]) -> str:
    """Check the table as the printed command does, with the password in PGPASSWORD."""
    url = words[words.index("--url") + 1]
    theirs = TheirUrl.choose(flag=url, exported=None, stored=None, libpq={"password": "sesame-open"})
    options = words[words.index("--url") :]
    return given(*options).check(theirs.address, acts=False).table.name


@pytest.mark.programs
@pytest.mark.parametrize("command", ["attach", "watch"])
def test_a_command_names_the_second_database_and_prints_the_command_for_it(
    team: Team, add_database: AddDatabase, tmp_path: Path, command: str
) -> None:
    name, port = add_database(f"{team.role}_queue"), str(servers.free_port())
    (folder := Folder(tmp_path / "ops")).path.mkdir()
    said = folder.refusal(command, "--port", port, DATABASE_URL=team.url)
    assert (f"{name} has public.solid_queue_jobs" in said, "PGPASSWORD" in said, "sesame" in said) == (
        True,
        True,
        False,
    )
    (words,) = commands_in(said)
    assert (words[:4], table_of(words)) == (["fencewatch", command, "--port", port], "public.solid_queue_jobs")


def test_the_second_database_is_named_before_a_draft_and_with_the_options_that_were_given(
    team: Team, add_database: AddDatabase
) -> None:
    team.run(LIKE_A_QUEUE)
    name = add_database(f"{team.role}_production_queue")
    for options in ([], ["--profile", "solid-queue"], ["--table", "solid_queue_jobs"]):
        (words,) = commands_in(refusal(team, *options))
        assert (words[3].endswith(f"/{name}"), words[4:], table_of(words)) == (True, options, "public.solid_queue_jobs")
    assert "deliveries needs a profile" in refusal(team, "--table", "deliveries")

    own = add_database(f"{team.role}_queue")
    assert [words[3].rpartition("/")[2] for words in commands_in(refusal(team))] == [own]
    team.run(_RAILS_TABLES)
    assert start(team, acts=False).table.name == "public.solid_queue_jobs"


def test_a_database_without_a_queue_or_of_another_application_is_not_named(
    team: Team, add_database: AddDatabase
) -> None:
    names = add_database(f"{team.role}_queue", LIKE_A_QUEUE), add_database(f"other_{team.role}_queue")
    said = refusal(team)
    assert ("no table in the database" in said, [name for name in names if name in said]) == (True, [])


def test_a_second_database_that_the_role_may_not_open_is_named_with_the_cause(
    team: Team, add_database: AddDatabase
) -> None:
    team.run(f"REVOKE CONNECT ON DATABASE {(name := add_database(f'{team.role}_queue'))} FROM PUBLIC")
    said = refusal(team)
    assert (f"{name} cannot be read" in said, "permission denied" in said) == (True, True)
