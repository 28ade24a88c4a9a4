"""Calls of the database's functions with values from a file. They go apart from the statement, so no log shows them."""

from collections.abc import Sequence
from typing import Any

import psycopg
from django.db import connections


def rows_of(sql: str, values: Sequence[Any]) -> list[Any]:
    """All rows of the answer."""
    database = connections["default"]
    database.ensure_connection()
    with database.wrap_database_errors, psycopg.Cursor(database.connection) as cursor:
        return cursor.execute(sql, values).fetchall()


def call(sql: str, values: Sequence[Any]) -> Any:
    """The first value of the answer."""
    return rows_of(sql, values)[0][0]
