"""If a migration could not finish, it does not start."""

import os
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
from django.core.management import call_command
from django.core.management.base import CommandError
from django.db import connections
from psycopg import sql

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import drift, preconditions
from fencewatch.workitems.db.guards.preconditions import ASK_DBA
from fencewatch.workitems.db.guards.role_script import script
from fencewatch.workitems.db.tenancy import add_tenant
from tests.fixtures.cluster import PASSWORDS, RUN, Cluster, point_aliases_at, url

EMPTY = f"fencewatch_empty_{RUN}"


@pytest.fixture
def empty(cluster: Cluster) -> Iterator[psycopg.Connection[Any]]:
    """A superuser's connection to a new database. The server has the roles, but their script did not run here."""
    name = sql.Identifier(EMPTY)
    cluster.dba.execute(sql.SQL("CREATE DATABASE {} TEMPLATE template0 ENCODING 'UTF8'").format(name))
    try:
        with cluster.connect(database=EMPTY) as connection:
            point_aliases_at(EMPTY)
            yield connection
    finally:
        connections["owner"].close()
        cluster.dba.execute(sql.SQL("DROP DATABASE {} WITH (FORCE)").format(name))


def refusal(**options: Any) -> str:
    with pytest.raises(CommandError) as refused:
        call_command("migrate", verbosity=0, interactive=False, **options)
    return str(refused.value)


def made(superuser: Any) -> list[str]:
    """The schemas and tables of this database that PostgreSQL did not bring."""
    found = superuser.execute(
        "SELECT nspname::text FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema'"
        " UNION ALL SELECT relname::text FROM pg_class WHERE oid >= 16384 AND relnamespace <> 'pg_toast'::regnamespace"
    )
    return [name for (name,) in found.fetchall()]


def test_without_the_rights_that_the_script_gives_nothing_is_changed(empty: Any) -> None:
    message = refusal()
    assert "create schemas" in message
    assert ASK_DBA in message
    assert made(empty) == ["public"]


def test_a_missing_role_is_reported_before_the_first_change(empty: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr(role_names, "ROLES", (*role_names.ROLES, "of_tomorrow"))
    assert "the role fencewatch_of_tomorrow" in refusal()
    assert made(empty) == ["public"]


def test_an_older_server_is_refused(empty: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr(preconditions, "OLDEST_SERVER", 99)
    assert "Fencewatch needs 99 or newer" in refusal()


def test_a_project_whose_tables_have_the_same_names_keeps_them(empty: Any) -> None:
    empty.execute(script(passwords=PASSWORDS, iterations=1).encode())
    theirs = ["tenant", "payload", "notice", "work_item", "auth_user", "django_migrations"]
    for name in theirs:
        empty.execute(f"CREATE TABLE public.{name} (theirs text); INSERT INTO public.{name} VALUES ('kept')".encode())
    call_command("migrate", verbosity=0, interactive=False)
    assert drift.differences() == ()
    for name in theirs:
        assert empty.execute(f"SELECT * FROM public.{name}".encode()).fetchall() == [("kept",)], name
    add_tenant(tenant_id="north")
    assert empty.execute("SELECT tenant_id FROM fencewatch.tenant").fetchall() == [("north",)]


@pytest.mark.parametrize("alias", ["default", "worker"])
def test_no_other_role_can_migrate(database: Any, alias: str) -> None:
    assert "without --database" in refusal(database=alias)


@pytest.mark.programs
def test_a_missing_role_is_reported_in_one_sentence(cluster: Cluster) -> None:
    address = url("FENCEWATCH_OWNER_DATABASE_URL", database="postgres").replace("fencewatch_migrator", "nobody_yet")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("FENCEWATCH_")}
    ended = subprocess.run(
        [sys.executable, "manage.py", "migrate"],
        env={**environment, "FENCEWATCH_OWNER_DATABASE_URL": address},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert ended.returncode == 1
    assert ended.stderr.startswith("CommandError: FENCEWATCH_OWNER_DATABASE_URL does not reach")
    assert ASK_DBA in ended.stderr
    assert "Traceback" not in ended.stderr
