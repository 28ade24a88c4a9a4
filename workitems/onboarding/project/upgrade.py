"""Hooks into a Django project's `manage.py migrate`, so that it also migrates Fencewatch's tables."""

import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import psycopg
from django.core.management.base import CommandError
from django.db import connections
from psycopg.conninfo import conninfo_to_dict

from fencewatch.workitems.conf import options
from fencewatch.workitems.db import stand_in
from fencewatch.workitems.db.statements import fetch_all, unpooled_cursor
from fencewatch.workitems.onboarding.project import environment_file, table_grants
from fencewatch.workitems.onboarding.project.checks import check_orphans
from fencewatch.workitems.onboarding.project.database_setup import VARIABLES, addresses
from fencewatch.workitems.onboarding.project.description import describe
from fencewatch.workitems.onboarding.project.urls import OWNER

TEST_TENANT = "test"
MADE_FOR_TESTS = "Created by a test run, which empties it between tests."
# A drill in a test must not reach the installation's other shards, or its file of high-water marks.
_IN_TESTS = {"FENCEWATCH_OTHER_DATABASES": "", "FENCEWATCH_IN": "", "FENCEWATCH_MARK_FILE": "none"}


def after_migrate(*, using: str, verbosity: int = 1, **ignored: Any) -> None:
    """Handle post_migrate: migrate Fencewatch's tables in a subprocess, if fencewatch.env has the DSN for migrating.

    Test databases are left to between_tests.py.
    """
    if using == options.DATABASE and not stand_in.in_test_database() and can_install():
        was_checked = _has_orphan_check()
        install(verbosity=verbosity)
        if verbosity and not was_checked:  # Django ran its checks before the migration, on a schema without this one
            for warning in check_orphans(databases=[using]):
                if not warning.is_silenced():
                    sys.stderr.write(f"{warning}\n")


def _has_orphan_check() -> bool:
    query = "SELECT 1 FROM pg_catalog.pg_proc WHERE proname = 'job_types_without_code'"
    return bool(fetch_all(query, using=options.DATABASE))


def can_install() -> bool:
    """Return whether the project's database is PostgreSQL, and fencewatch.env has the DSN for migrating."""
    is_postgres = connections[options.DATABASE].vendor == "postgresql"
    return is_postgres and OWNER in environment_file.read()


def install(*, verbosity: int = 0) -> None:
    """Migrate Fencewatch's tables in the project's current database. Raises: CommandError."""
    if verbosity:
        sys.stdout.write("  Bringing the tables of Fencewatch up to date ...\n")
    connection = connections[options.DATABASE]
    is_test, is_new = _is_test_database(connection), stand_in.is_renamed() and not stand_in.has_schema()
    if is_test:  # an administrator grants this in the real database, but the project's role owns the test database
        name = table_grants.quoted(connection.settings_dict["NAME"])
        with unpooled_cursor(options.DATABASE) as cursor:  # it commits, also inside a TestCase
            cursor.execute(f"GRANT CREATE ON DATABASE {name} TO fencewatch_owner")
    done = run_here("migrate", "--verbosity", "0", *(["--as-template"] if is_test else []))
    if done.returncode:
        raise CommandError(f"The tables of Fencewatch are not up to date: {done.stderr.strip() or done.stdout.strip()}")
    if is_test:
        run_here("tenant", "add", TEST_TENANT)  # it may be there already
    if is_new:
        with as_owner() as owner:
            owner.execute(f"COMMENT ON TABLE fencewatch.work_item IS '{MADE_FOR_TESTS}'")


@contextmanager
def as_owner() -> Iterator[Any]:
    """Open a transaction in the project's current database, as the owner of Fencewatch's tables."""
    with psycopg.connect(_addresses(environment_file.read())[OWNER]) as owner:
        owner.execute("SET LOCAL ROLE fencewatch_owner")
        yield owner


def run_here(*command: str) -> subprocess.CompletedProcess[str]:
    """Run a `fencewatch` command against the project's current database, which may be its test database."""
    known = environment_file.read()
    # Otherwise an administrator's command would run with the settings of the project.
    left_out = () if command[0] == "drill" else ("DJANGO_SETTINGS_MODULE",)
    environment = {name: value for name, value in os.environ.items() if name not in left_out}
    if _is_test_database(connections[options.DATABASE]):
        known |= _IN_TESTS
    if stand_in.current():
        known |= {"FENCEWATCH_PAYLOADS": "postgresql"}  # nor its bucket
    return subprocess.run(
        [sys.executable, "-P", "-m", "fencewatch", *command],
        env={**environment, **known, **_addresses(known)},
        capture_output=True,
        text=True,
        check=False,
    )


def _addresses(known: Mapping[str, str]) -> dict[str, str]:
    """Return the DSNs of fencewatch.env, changed to point to the project's current database."""
    passwords = {
        role: str(conninfo_to_dict(known[variable])["password"])
        for role, variable in VARIABLES.items()
        if variable in known
    }
    place = {**describe("").connection, "dbname": connections[options.DATABASE].settings_dict["NAME"]}
    return addresses(place, passwords, known=known)


def _is_test_database(connection: Any) -> bool:
    """Return whether the connection points to a database created by Django's test runner."""
    name = connection.settings_dict["NAME"]
    return bool(
        stand_in.in_test_database() or name == connection.settings_dict["TEST"].get("NAME") or name.startswith("test_")
    )
