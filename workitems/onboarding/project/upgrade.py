"""Upgrade: `manage.py migrate` of the project also brings Fencewatch's own tables up to date, and test databases too."""

import os
import subprocess
import sys
from typing import Any

from django.core.management.base import CommandError
from django.db import connections
from psycopg.conninfo import conninfo_to_dict

from fencewatch.workitems.conf import options
from fencewatch.workitems.onboarding.project import environment_file, table_grants
from fencewatch.workitems.onboarding.project.database_setup import VARIABLES, addresses
from fencewatch.workitems.onboarding.project.description import describe

TEST_TENANT = "test"
OTHER_TEST_TENANT = "fencewatch-drill-test"  # calls that name no tenant never mean it (jobs/submit.sql)


def after_migrate(*, using: str, verbosity: int = 1, **ignored: Any) -> None:
    """Migrate our tables, as their owner, in a process of its own. Receiver of post_migrate.

    Without fencewatch.env, this is left to whoever has it.
    """
    if using != options.DATABASE or "FENCEWATCH_OWNER_DATABASE_URL" not in environment_file.read():
        return
    is_test = _is_test_database(connections[using])
    if is_test:
        _prepare(using)
    if verbosity:
        sys.stdout.write("  Bringing the tables of Fencewatch up to date ...\n")
    done = run_here("migrate", "--verbosity", "0", *(["--as-template"] if is_test else []))
    if done.returncode:
        raise CommandError(f"The tables of Fencewatch are not up to date: {done.stderr.strip() or done.stdout.strip()}")
    if is_test:
        run_here("tenant", "add", TEST_TENANT)  # with --keepdb it is there already


def run_here(*command: str) -> subprocess.CompletedProcess[str]:
    """Run a command in the database that the project uses now, which may be that of its tests."""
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
    if _is_test_database(connections[options.DATABASE]):  # tests must not reach the other databases of the installation
        known |= {"FENCEWATCH_OTHER_DATABASES": "", "FENCEWATCH_IN": ""}
    return subprocess.run(
        [sys.executable, "-P", "-m", "fencewatch", *command],
        env={**environment, **known, **addresses(place, passwords, known=known)},
        capture_output=True,
        text=True,
        check=False,
    )


def require_tables() -> None:
    """Raises: AssertionError, with the next step, if the database of the project's tests has no tables of ours."""
    with connections[options.DATABASE].cursor() as cursor:
        cursor.execute("SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'fencewatch')")
        if not cursor.fetchone()[0]:
            raise AssertionError(
                'The test database has no tables of Fencewatch. Run `fencewatch setup`, and add "fencewatch" to'
                " INSTALLED_APPS."
            )


def _is_test_database(connection: Any) -> bool:
    """Whether Django's test runner has made this database a moment ago."""
    name = connection.settings_dict["NAME"]
    return bool(name == connection.settings_dict["TEST"].get("NAME") or name.startswith("test_"))


def _prepare(using: str) -> None:
    """What an administrator does in another database. The role of the project owns this one."""
    with connections[using].cursor() as cursor:
        name = table_grants.quoted(connections[using].settings_dict["NAME"])
        cursor.execute(f"GRANT CREATE ON DATABASE {name} TO fencewatch_owner")
