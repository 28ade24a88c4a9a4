"""The switch that sends a project's enqueues to a stand-in queue while its tests run. See workitems/features/testing."""

import sys
from collections.abc import Callable
from typing import Any

from django.db import connections
from django.utils.module_loading import import_string

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.imported_helpers import are_helpers_imported
from fencewatch.workitems.db.statements import uncounted_cursor

ALWAYS = 'FENCEWATCH = {"TEST_SCHEMA": False}'
_HAS_SCHEMA = (
    "SELECT EXISTS (SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace"
    " WHERE n.nspname = 'fencewatch' AND p.proname = 'tenant_of')"
)
_with_schema: set[str] = set()  # the names of the test databases in which the real schema was seen
_configured: dict[str, str] = {}  # the name of each database in the settings, before a test runner replaced it
_installers: list[Callable[[], None]] = []


def allow(*, install: Callable[[], None] = lambda: None) -> None:
    """Let this project's tests use the stand-in queue. The app `fencewatch` calls this when Django starts.

    `install` is called before each use of the queue in tests that have not asked for the stand-in.
    """
    _installers[:] = [install]
    for alias, database in connections.settings.items():
        _configured.setdefault(alias, str(database["NAME"]))


def in_tests() -> bool:
    """Return whether a test runner, such as Django's or pytest-django, has set up Django's test environment."""
    return hasattr(getattr(sys.modules.get("django.test.utils"), "_TestState", None), "saved_data")


def in_test_database() -> bool:
    """Return whether tests are running, and the test runner has replaced the project's database.

    Neither sign is enough alone, and a wrong guess would drop real work: people set up the test environment in a shell,
    and a real database may be named `test_shop`.
    """
    if not _configured or not in_tests():
        return False
    database = connections[options.DATABASE].settings_dict
    name = str(database["NAME"])
    return name != _configured.get(options.DATABASE) or name == str(database["TEST"].get("NAME"))


def is_renamed() -> bool:
    """Return whether tests are running, in a database that has another name than the one in the settings."""
    name = str(connections[options.DATABASE].settings_dict["NAME"])
    return in_test_database() and name != _configured.get(options.DATABASE)


def is_wanted() -> bool:
    """Return whether the tests ask for the stand-in queue, by the option TEST_SCHEMA or else by importing a helper."""
    return are_helpers_imported() if options.TEST_SCHEMA is None else not options.TEST_SCHEMA


def has_schema() -> bool:
    """Return whether the test database has Fencewatch's real schema."""
    connection = connections[options.DATABASE]
    name = str(connection.settings_dict["NAME"])
    if connection.vendor == "postgresql" and name not in _with_schema:
        with uncounted_cursor(options.DATABASE) as cursor:
            cursor.execute(_HAS_SCHEMA)
            if cursor.fetchone()[0]:
                _with_schema.add(name)
    return name in _with_schema


def current() -> Any:
    """Return the stand-in queue (features/testing/queue.py) if it takes the enqueues of this process, and otherwise None.

    In tests that have not asked for the stand-in, the first call installs the real schema if it can.
    """
    if not in_test_database():
        return None
    if not is_wanted():
        for install in _installers:
            install()
    return in_use()


def in_use() -> Any:
    """Return what `current` does, for the test database as it is now. This installs nothing."""
    if not in_test_database() or options.TEST_SCHEMA or (not is_wanted() and has_schema()):
        return None
    return import_string("fencewatch.workitems.features.testing.queue.queue")  # only tests pay for this import


def require_test_database() -> None:
    """Raise AssertionError, with the fix, unless the app is installed and tests are running in a test database."""
    if in_test_database():
        return
    if not _configured:
        raise AssertionError('To test jobs, add "fencewatch" to INSTALLED_APPS.')
    raise AssertionError(
        "Tests of jobs need Django's test database, and there is none. Use a TestCase or a TransactionTestCase under"
        " `manage.py test`, or the mark `django_db` of pytest-django."
    )


def hint() -> str:
    """Return advice for a test whose enqueue did not go to the stand-in queue and was refused, or "" outside tests."""
    if not in_tests() or options.is_own_project():
        return ""
    try:
        require_test_database()
    except AssertionError as missing:
        return str(missing)
    return f"These tests use the real schema, which starts with the one tenant `test`. {ALWAYS} accepts every tenant."
