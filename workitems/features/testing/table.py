"""The table in a project's test database that holds the stand-in queue, on PostgreSQL or SQLite.

A table, unlike a list, follows the test's transactions and is shared between threads. It has no model, which would
show in the project's migrations, dumps and permissions. It is created on first use, so other tests never meet it.
"""

import json
from collections.abc import Sequence
from threading import Lock
from typing import Any

from django.db import connections

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import uncounted_cursor, unpooled_cursor

type Key = tuple[str, str, str]  # the kind of record, its tenant and its name

_CREATE = (
    "CREATE TABLE IF NOT EXISTS fencewatch_test_queue"
    " (kind text, tenant text, name text, place integer, record text, PRIMARY KEY (kind, tenant, name))"
)
_EXISTS = {
    "postgresql": "SELECT to_regclass('fencewatch_test_queue') IS NOT NULL",
    "sqlite": "SELECT count(*) FROM sqlite_master WHERE name = 'fencewatch_test_queue'",
}
_ADD = (
    "INSERT INTO fencewatch_test_queue VALUES (%s, %s, %s, (SELECT count(*) FROM fencewatch_test_queue), %s)"
    " ON CONFLICT DO NOTHING RETURNING 1"
)
_REPLACE = "UPDATE fencewatch_test_queue SET record = %s WHERE kind = %s AND tenant = %s AND name = %s RETURNING 1"
_GET = "SELECT record FROM fencewatch_test_queue WHERE kind = %s AND tenant = %s AND name = %s"
_creating = Lock()


def add(key: Key, record: Any) -> bool:
    """Insert a JSON record unless its key is taken, and return whether it was inserted."""
    return bool(_run(_ADD, [*key, json.dumps(record)]))


def replace(key: Key, record: Any) -> None:
    """Overwrite the record that has this key."""
    _run(_REPLACE, [json.dumps(record), *key])


def get(key: Key) -> Any:
    """Return the record that has this key, or None."""
    rows = _run(_GET, key)
    return json.loads(rows[0][0]) if rows else None


def records(kind: str) -> list[Any]:
    """Return all records of a kind, oldest first."""
    rows = _run("SELECT record FROM fencewatch_test_queue WHERE kind = %s ORDER BY place", [kind])
    return [json.loads(record) for (record,) in rows]


def clear() -> None:
    """Delete all records, if the table exists."""
    if connections[options.DATABASE].vendor in _EXISTS:
        with uncounted_cursor(options.DATABASE) as cursor:
            if _exists(cursor):
                cursor.execute("DELETE FROM fencewatch_test_queue")


def _run(statement: str, parameters: Sequence[Any]) -> list[Any]:
    with uncounted_cursor(options.DATABASE) as cursor:
        if not _exists(cursor):
            _create(cursor)
        cursor.execute(statement, parameters)
        return list(cursor.fetchall())


def _exists(cursor: Any) -> bool:
    if cursor.db.vendor not in _EXISTS:
        raise AssertionError(f"Tests of jobs need PostgreSQL or SQLite, and this database is {cursor.db.display_name}.")
    cursor.execute(_EXISTS[cursor.db.vendor])
    return bool(cursor.fetchone()[0])


def _create(cursor: Any) -> None:
    if cursor.db.vendor == "sqlite":
        cursor.execute(_CREATE)
        return
    # Outside the test's transaction, for which other threads that enqueue would have to wait.
    with _creating, unpooled_cursor(options.DATABASE) as apart:
        apart.execute(_CREATE)
