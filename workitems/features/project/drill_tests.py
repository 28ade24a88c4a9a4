"""Runs a job type's drill from a project's test suite, in the test database."""

from unittest import SkipTest

from django.db import connections

from fencewatch.workitems.conf import options, role_names
from fencewatch.workitems.db import stand_in
from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.features.project import table_grants
from fencewatch.workitems.features.project.description import describe
from fencewatch.workitems.features.project.upgrade import can_install, install, role_prefix, run_here


def drill_in_tests(job_type: str) -> None:
    """Run the fault-injection drill for a job type, and raise AssertionError with the findings if it fails.

    Call this from a `TransactionTestCase`, since the drill's workers see only committed data. They need Fencewatch's
    real tables and roles, so the test is skipped on SQLite, and without their URLs.
    """
    stand_in.require_test_database()
    if not can_install():
        raise SkipTest(f"{job_type} was not drilled: a drill needs PostgreSQL, and the roles of `fencewatch setup`.")
    install()
    project = describe("")
    name = connections[options.DATABASE].settings_dict["NAME"]
    usage = [f"GRANT USAGE ON SCHEMA {table_grants.quoted(schema)} TO fencewatch_worker" for schema in project.schemas]
    with role_names.overridden(role_prefix()):
        for statement in usage + table_grants.of_workers(project):  # as `fencewatch setup` does in the real database
            execute(role_names.apply(statement), using=options.DATABASE)
    done = run_here("drill", job_type, "--place", "tests", "--yes", "--test-database", name)
    if done.returncode:
        raise AssertionError(f"{job_type} did not pass its drill.\n{done.stdout}{done.stderr}")
