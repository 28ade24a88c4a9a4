"""An administrator sets up two empty servers with the real commands."""

import os
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

from fencewatch.demo import servers
from tests.fixtures.cluster import FOLDER
from tests.fixtures.warm import run_python

pytestmark = [pytest.mark.programs, pytest.mark.long]


@pytest.fixture
def empty_servers() -> Iterator[list[servers.Postgres]]:
    started = []
    try:
        for name in ("first", "second"):
            started.append(servers.start_postgres(folder=FOLDER / f"empty-{name}", settings={"fsync": "off"}))
            with psycopg.connect(started[-1].url(), autocommit=True) as dba:
                dba.execute("CREATE DATABASE work")
                dba.execute("CREATE DATABASE more")
        yield started
    finally:
        for server in started:
            server.stop()
            servers.erase_postgres(folder=server.folder)


def test_one_command_adds_a_database_and_the_others_cover_it(
    empty_servers: list[servers.Postgres], tmp_path: Path
) -> None:
    def run(*words: str, code: int = 0) -> str:
        plain = {name: value for name, value in os.environ.items() if not name.startswith(("FENCEWATCH_", "DJANGO_"))}
        done = run_python("-m", "fencewatch", *words, environment=plain, folder=tmp_path)
        assert done.returncode == code, done.stdout + done.stderr
        assert "Traceback" not in done.stderr
        return done.stdout + done.stderr * bool(code)

    first, second = empty_servers
    run("setup", "--admin-url", first.url(database="work"), "--person", "ada")
    with psycopg.connect(second.url(), autocommit=True) as dba:
        dba.execute("CREATE ROLE fencewatch_migrator")
        assert "--new-passwords" in run("database", "add", "east", "--admin-url", second.url(database="work"), code=1)
        dba.execute("DROP ROLE fencewatch_migrator")
    run("database", "add", "east", "--admin-url", second.url(database="work"))
    run("tenant", "add", "far", "--to", "east")
    run("database", "add", "east")

    with psycopg.connect(second.url(database="more"), autocommit=True) as dba:
        dba.execute(run("database", "add", "west", "--print").encode())
    run("database", "add", "west", "--at", f"127.0.0.1:{second.port}/more")
    assert [line.split("  ", 2)[2] for line in run("database", "list").splitlines()] == [
        f"tenants: {count}  ok" for count in (1, 1, 0)
    ]

    run("createsuperuser", "--database=accounts", "--noinput", "--username=grace", "--email=grace@example.com")
    with psycopg.connect(second.url(database="more"), autocommit=True) as dba:
        people = dba.execute("SELECT username FROM fencewatch.auth_user ORDER BY id").fetchall()
        assert people == [("ada",), ("grace",)]
        keys = "SELECT namespace, for_all_types FROM fencewatch.key_namespace"
        with psycopg.connect(first.url(database="work")) as main:
            assert dba.execute(keys).fetchall() == main.execute(f"{keys} WHERE for_all_types".encode()).fetchall()
        dba.execute("UPDATE fencewatch.installed SET fingerprint = 'older'")
    assert "west" in run("drift", code=1)
    run("setup", "--admin-url", first.url(database="work"))
    assert run("drift").count("no differences") == 3
