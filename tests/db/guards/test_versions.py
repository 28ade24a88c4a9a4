"""This code beside the schema of another version: it works with one that serves it, and never sets it back."""

import io
from typing import Any

import pytest
from django.core.management import CommandError, call_command

from fencewatch.workitems.db.guards import install
from fencewatch.workitems.db.guards.safe_roles import VARIABLES, require_safe_roles
from fencewatch.workitems.db.guards.versions import SCHEMA, SERVES_FROM
from fencewatch.workitems.features.readiness.doctor.installation import run_checks
from tests.factories.worker_reports import pass_minutes, report
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.threads import start_until_it_waits


def becomes(superuser: Any, *, schema: int, serves_from: int) -> None:
    superuser.execute("UPDATE installed SET fingerprint = 'of another version'")
    superuser.execute(f"COMMENT ON SCHEMA fencewatch IS 'Fencewatch schema {schema}, serves code from {serves_from}'")


def test_beside_a_newer_schema_every_process_starts_and_no_command_sets_it_back(superuser: Any) -> None:
    becomes(superuser, schema=SCHEMA + 1, serves_from=SCHEMA)
    for alias in VARIABLES:
        require_safe_roles(alias)
    call_command("migrate", stdout=(out := io.StringIO()))
    assert "Nothing to do: a newer version" in out.getvalue()
    for command in (["drift", "--install"], ["readiness"]):
        with pytest.raises(CommandError, match="with the newer version"):
            call_command(*command)
    assert not install.install(again=True)
    assert not install.is_current()
    assert dict(run_checks())["tables"].mark == "note"


def test_of_two_versions_that_install_at_once_the_newer_one_stays(
    cluster: Cluster, database: Database, superuser: Any
) -> None:
    with cluster.connect(database=database.name) as newer, newer.transaction():
        becomes(newer, schema=SCHEMA + 1, serves_from=SCHEMA)
        older = start_until_it_waits(lambda: install.install(again=True), superuser)
    assert not older.result(timeout=60)
    assert not install.is_current()


def test_code_that_the_schema_no_longer_serves_neither_starts_nor_migrates(superuser: Any) -> None:
    becomes(superuser, schema=SCHEMA + 2, serves_from=SCHEMA + 1)
    for alias in VARIABLES:
        with pytest.raises(SystemExit, match=r"too old for the database.* Install the version"):
            require_safe_roles(alias)
    with pytest.raises(CommandError, match="too old for the database"):
        call_command("migrate")


def test_new_code_starts_only_after_its_migration_which_leaves_no_running_worker_behind(superuser: Any) -> None:
    becomes(superuser, schema=SERVES_FROM - 1, serves_from=0)
    with pytest.raises(SystemExit, match="Run `fencewatch migrate`"):
        require_safe_roles("worker")
    report()
    with pytest.raises(CommandError, match="one release at a time"):
        call_command("migrate", verbosity=0)
    pass_minutes(superuser, 2)
    call_command("migrate", verbosity=0)
    require_safe_roles("worker")
