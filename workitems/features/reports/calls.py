"""Query helpers that bind parameters on the server, so that a provider report's data never appears in logged SQL."""

from collections.abc import Sequence
from typing import Any

import psycopg
from django.db import connections

from fencewatch.workitems.conf.databases import DASHBOARD


def rows_of(sql: str, values: Sequence[Any]) -> list[Any]:
    """Execute a query with server-side parameter binding, and return its rows."""
    database = connections[DASHBOARD]
    database.ensure_connection()
    with database.wrap_database_errors, psycopg.Cursor(database.connection) as cursor:
        return cursor.execute(sql, values).fetchall()


def call(sql: str, values: Sequence[Any]) -> Any:
    """Execute a query with server-side parameter binding, and return its first value."""
    return rows_of(sql, values)[0][0]
