"""Hooks into a Django project's `manage.py migrate`, so that it also migrates Fencewatch's tables, in tests too."""

import os
import subprocess
import sys
from typing import Any

from django.core.management.base import CommandError
from django.db import connections
from psycopg.conninfo import conninfo_to_dict

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.onboarding.project import environment_file, table_grants
from fencewatch.workitems.onboarding.project.database_setup import VARIABLES, addresses
from fencewatch.workitems.onboarding.project.description import describe

TEST_TENANT = "test"
OTHER_TEST_TENANT = "fencewatch-drill-test"  # never chosen as the default tenant (jobs/submit.sql)


def after_migrate(*, using: str, verbosity: int = 1, **ignored: Any) -> None:
    """Handle post_migrate: migrate Fencewatch's tables in a subprocess, if fencewatch.env has the DSN for migrating."""
    if using != options.DATABASE or "FENCEWATCH_OWNER_DATABASE_URL" not in environment_file.read():
        return
    is_test = _is_test_database(connections[using])
    if is_test:  # an administrator grants this in the real database, but the project's role owns the test database
        name = table_grants.quoted(connections[using].settings_dict["NAME"])
        execute(f"GRANT CREATE ON DATABASE {name} TO fencewatch_owner", using=using)
    if verbosity:
        sys.stdout.write("  Bringing the tables of Fencewatch up to date ...\n")
    done = run_here("migrate", "--verbosity", "0", *(["--as-template"] if is_test else []))
    if done.returncode:
        raise CommandError(f"The tables of Fencewatch are not up to date: {done.stderr.strip() or done.stdout.strip()}")
    if is_test:
        run_here("tenant", "add", TEST_TENANT)  # with --keepdb it is there already


def run_here(*command: str) -> subprocess.CompletedProcess[str]:
    """Run a `fencewatch` command against the project's current database, which may be its test database."""
    known = environment_file.read()
    passwords = {
        role: str(conninfo_to_dict(known[variable])["password"])
        for role, variable in VARIABLES.items()
        if variable in known
    }
    place = {**describe("").connection, "dbname": connections[options.DATABASE].settings_dict["NAME"]}
    # Otherwise an administrator's command would run with the settings of the project.
    left_out = () if command[0] == "drill" else ("DJANGO_SETTINGS_MODULE",)
    environment = {name: value for name, value in os.environ.items() if name not in left_out}
    if _is_test_database(connections[options.DATABASE]):  # tests must not reach the installation's other shards
        known |= {"FENCEWATCH_OTHER_DATABASES": "", "FENCEWATCH_IN": ""}
    return subprocess.run(
        [sys.executable, "-P", "-m", "fencewatch", *command],
        env={**environment, **known, **addresses(place, passwords, known=known)},
        capture_output=True,
        text=True,
        check=False,
    )


def require_tables() -> None:
    """Raise AssertionError, with the fix, if the project's test database lacks Fencewatch's tables."""
    if not fetch_value("SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'fencewatch')", using=options.DATABASE):
        raise AssertionError(
            'The test database has no tables of Fencewatch. Run `fencewatch setup`, and add "fencewatch" to'
            " INSTALLED_APPS."
        )


def _is_test_database(connection: Any) -> bool:
    """Return whether the connection points to a database created by Django's test runner."""
    name = connection.settings_dict["NAME"]
    return bool(name == connection.settings_dict["TEST"].get("NAME") or name.startswith("test_"))
