"""Gives a project's test database the real schema or the stand-in queue, and empties either between tests."""

import multiprocessing
import os
import sys
from collections.abc import Sequence
from functools import cache, wraps
from itertools import count
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import CommandError
from django.db import DatabaseError, connections

from fencewatch.workitems.cluster.moving.tables import DERIVED, MOVED
from fencewatch.workitems.conf import options
from fencewatch.workitems.db import stand_in
from fencewatch.workitems.db.statements import uncounted_cursor
from fencewatch.workitems.onboarding.project import table_grants
from fencewatch.workitems.onboarding.project.upgrade import MADE_FOR_TESTS, as_owner, can_install, install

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
_migrations = count()


def after_migrate(*, using: str, verbosity: int = 1, **more: Any) -> None:
    """Handle post_migrate in a test database, where a flush sends it too."""
    if using != options.DATABASE or not stand_in.in_test_database():
        return
    if "plan" not in more:  # a flush, after which other receivers may have enqueued
        _empty()
        return
    if stand_in.is_wanted():
        os.environ["FENCEWATCH_TEST_SCHEMA"] = "0"  # a spawned process of --parallel imports only some of the tests
    else:
        _install(verbosity)
    # A kept database or a data migration may have left jobs. A test that migrates keeps its own.
    if next(_migrations) == 0 and multiprocessing.parent_process() is None:
        _empty()


def after_connect(*, connection: Any, **ignored: Any) -> None:
    """Handle connection_created: in a test database, make Django's flush remove the jobs too."""
    if connection.alias == options.DATABASE and stand_in.in_test_database():
        operations: Any = type(connection.ops)
        _empty_with_flush(operations)


def _install(verbosity: int) -> None:
    try:
        if can_install():
            install(verbosity=verbosity)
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
    if queue := stand_in.current():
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
