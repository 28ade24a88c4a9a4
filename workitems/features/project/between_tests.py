"""Gives a project's test database the real schema or the stand-in queue, and empties either between tests.

The real schema takes seconds to install, so where possible that waits for the first test that uses it.
"""

import multiprocessing
import os
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import chdir
from functools import cache, wraps
from itertools import count
from pathlib import Path
from threading import RLock
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import CommandError
from django.db import DatabaseError, connections

from fencewatch.workitems.conf import options
from fencewatch.workitems.db import stand_in
from fencewatch.workitems.db.statements import uncounted_cursor
from fencewatch.workitems.features.cluster.moving.tables import DERIVED, MOVED
from fencewatch.workitems.features.project import table_grants
from fencewatch.workitems.features.project.upgrade import MADE_FOR_TESTS, as_owner, can_install, install

# Tenants, their keys and their tokens stay, as job types do: a test suite may create them once.
_OF_JOBS = sorted(
    {*(table.name for table in MOVED), *DERIVED, "early_webhook", "limit_start"} - {"tenant_key", "producer_token"}
)
_WRITTEN = """
    SELECT c.relname::text, ARRAY(SELECT t.tgname::text FROM pg_trigger t WHERE t.tgrelid = c.oid AND t.tgtype & 32 > 0)
      FROM pg_class c
      JOIN pg_namespace n ON n.oid = c.relnamespace
      JOIN pg_class whole ON whole.oid = coalesce(pg_partition_root(c.oid), c.oid)
      JOIN pg_class marked ON marked.relnamespace = n.oid AND marked.relname = 'work_item'
     WHERE n.nspname = 'fencewatch' AND obj_description(marked.oid, 'pg_class') = %s
       AND c.relkind = 'r' AND whole.relname = ANY (%s) AND pg_relation_size(c.oid) > 0
"""  # each table that has had rows, with its triggers on TRUNCATE
# Whether the schema is in use without a statement that names it, or would be invisible to a test that has begun.
_CANNOT_WAIT = r"""
    SELECT current_setting('transaction_isolation') <> 'read committed' OR to_regnamespace('fencewatch') IS NOT NULL
           OR EXISTS (SELECT FROM pg_proc WHERE oid >= 16384 AND prosrc ~* '\mfencewatch\M')
"""  # lower ids belong to PostgreSQL's own functions
_NAMES_SCHEMA = re.compile(r'\bfencewatch"?\.', re.IGNORECASE)
_migrations = count()
_installing = RLock()
_settled: set[str] = set()  # the test databases in which `install_once` has nothing to do
_before_tests = [(Path.cwd(), dict(os.environ))]  # the folder and the environment, which a test may change
tests_that_commit: list[object] = []  # of a runner whose tests are not classes; see pytest_plugin.py


def before_migrate(*, using: str, **ignored: Any) -> None:
    """Handle pre_migrate: keep a data migration that enqueues from installing the real schema in its midst."""
    if using == options.DATABASE and stand_in.in_test_database():
        _settled.add(_name())


def after_migrate(*, using: str, **more: Any) -> None:
    """Handle post_migrate in a test database, where a flush sends it too."""
    if using != options.DATABASE or not stand_in.in_test_database():
        return
    if "plan" not in more:  # a flush, after which other receivers may have enqueued
        _empty()
        return
    if stand_in.is_wanted():
        os.environ["FENCEWATCH_TEST_SCHEMA"] = "0"  # a spawned process of --parallel imports only some of the tests
    elif _can_wait():
        _settled.discard(_name())
        _before_tests[0] = Path.cwd(), dict(os.environ)
    else:
        _install()
    # A kept database or a data migration may have left jobs. A test that migrates keeps its own.
    if next(_migrations) == 0 and multiprocessing.parent_process() is None:
        _empty()


def after_connect(*, connection: Any, **ignored: Any) -> None:
    """Handle connection_created: in a test database, watch for SQL on the schema, and make a flush remove jobs."""
    if connection.alias == options.DATABASE and stand_in.in_test_database():
        operations: Any = type(connection.ops)
        _empty_with_flush(operations)
        if _install_first not in connection.execute_wrappers:
            connection.execute_wrappers.insert(0, _install_first)  # `execute_wrapper` blocks remove the last one


def install_once() -> None:
    """Install the real schema in the test database, unless this process has tried that before."""
    with _installing:
        if _name() not in _settled:
            from unittest.mock import patch  # only tests pay for this import

            _settled.add(_name())
            folder, variables = _before_tests[0]
            with chdir(folder), patch.dict(os.environ, variables, clear=True):
                _install()


def _install_first(execute: Callable[..., Any], sql: object, *rest: Any) -> Any:
    """Install the real schema before the first statement that names it. This is an execute wrapper."""
    if _NAMES_SCHEMA.search(str(sql)) and stand_in.in_test_database() and not stand_in.is_wanted():
        install_once()
    return execute(sql, *rest)


def _name() -> str:
    return str(connections[options.DATABASE].settings_dict["NAME"])


def _can_wait() -> bool:
    """Return whether this process would notice the first use of the real schema, and could install it then."""
    connection = connections[options.DATABASE]
    if (
        options.TEST_SCHEMA
        or connection.vendor != "postgresql"
        or "isolation_level" in connection.settings_dict["OPTIONS"]
    ):
        return False
    with uncounted_cursor(options.DATABASE) as cursor:
        cursor.execute(_CANNOT_WAIT)
        return not cursor.fetchone()[0] and not _has_tests_that_commit()


def _has_tests_that_commit() -> bool:
    """Return whether the run has a test that commits. It may start a worker, or use a connection of its own."""
    from django.test import TestCase, TransactionTestCase  # only tests pay for this import

    return bool(tests_that_commit) or any(
        not issubclass(case, TestCase) and any(name.startswith("test") for name in dir(case))
        for case in _subclasses(TransactionTestCase)
    )


def _subclasses(base: type[object]) -> Iterator[type[object]]:
    for found in base.__subclasses__():
        yield found
        yield from _subclasses(found)


def _install() -> None:
    try:
        if can_install():
            install()
    except (CommandError, DatabaseError, ImproperlyConfigured) as error:
        if options.TEST_SCHEMA or stand_in.has_schema():
            raise
        why = str(error).strip().splitlines()[-1]
        sys.stderr.write(f"Fencewatch: these tests use the stand-in queue, since the real schema was refused: {why}\n")


@cache
def _empty_with_flush(operations: Any) -> None:
    """Wrap the flush itself, because it sends no signal with `available_apps` or `serialized_rollback`."""
    flush = operations.execute_sql_flush

    @wraps(flush)
    def flush_and_empty(self: Any, statements: Sequence[str]) -> None:
        flush(self, statements)
        if self.connection.alias == options.DATABASE:
            _empty()

    operations.execute_sql_flush = flush_and_empty


def _empty() -> None:
    if queue := stand_in.in_use():
        queue.clear()
    elif stand_in.is_renamed() and not connections[options.DATABASE].in_atomic_block:  # which would hold locks
        _empty_schema()


def _empty_schema() -> None:
    """Remove all jobs from the real schema, but only if a test run has created it. An installation lacks that mark."""
    if connections[options.DATABASE].vendor != "postgresql":
        return
    with uncounted_cursor(options.DATABASE) as cursor:
        cursor.execute(_WRITTEN, [MADE_FOR_TESTS, _OF_JOBS])
        if not cursor.fetchall() or not can_install():
            return
    with as_owner() as owner:
        owner.execute("SET LOCAL lock_timeout = '30s'")
        # Ask again on the connection that deletes, so that the mark is that of its database.
        for name, guards in owner.execute(_WRITTEN, [MADE_FOR_TESTS, _OF_JOBS]).fetchall():
            table = f"fencewatch.{table_grants.quoted(name)}"
            for guard in guards:
                owner.execute(f"ALTER TABLE {table} DISABLE TRIGGER {table_grants.quoted(guard)}")
            owner.execute(f"TRUNCATE {table}")
            for guard in guards:
                owner.execute(f"ALTER TABLE {table} ENABLE ALWAYS TRIGGER {table_grants.quoted(guard)}")
