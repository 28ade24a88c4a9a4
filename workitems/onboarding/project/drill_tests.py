"""Drills as tests: a job type is drilled in the database of the project's tests."""

from django.db import connections

from fencewatch.workitems.conf import options
from fencewatch.workitems.onboarding.project import table_grants
from fencewatch.workitems.onboarding.project.description import describe
from fencewatch.workitems.onboarding.project.upgrade import require_tables, run_here


def drill_in_tests(job_type: str) -> None:
    """Try all faults against a job type. For a `TransactionTestCase`, since workers see only what is committed.

    Raises: AssertionError, with what was found.
    """
    require_tables()
    project = describe("")
    name = connections[options.DATABASE].settings_dict["NAME"]
    with connections[options.DATABASE].cursor() as cursor:  # as `fencewatch setup` does in the database of the project
        for schema in map(table_grants.quoted, project.schemas):
            cursor.execute(f"GRANT USAGE ON SCHEMA {schema} TO fencewatch_worker")
        for statement in table_grants.of_workers(project):
            cursor.execute(statement)
    done = run_here("drill", job_type, "--place", "tests", "--yes", "--test-database", name)
    if done.returncode:
        raise AssertionError(f"{job_type} did not pass its drill.\n{done.stdout}{done.stderr}")
