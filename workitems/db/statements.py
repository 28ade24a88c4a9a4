"""The SQL runner, which executes statements on a Django connection and loads named statements from .sql files."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from contextvars import ContextVar
from functools import cache
from pathlib import Path
from typing import Any

import psycopg
from django.db import InterfaceError, OperationalError, connections
from psycopg.errors import Diagnostic
from psycopg.pq import Format

_NAME = re.compile(r"^-- name: (\w+)$", re.MULTILINE)
_PLACEHOLDER = re.compile(r"\{([a-z_]+)\}")
_PADDING = re.compile(r"('[^']*')|(?:--.*|\s)+")  # the group skips strings
_BROKEN_CONNECTION = ("08", "57P0")  # SQLSTATE prefixes; client-side errors have no SQLSTATE
_UNREPLICATED = "01000"  # "canceling wait for synchronous replication": committed here, perhaps nowhere else


type Parameters = Sequence[Any] | Mapping[str, Any] | None

elsewhere: ContextVar[Callable[[Callable[[], Any], str], Any] | None] = ContextVar("elsewhere", default=None)
"""A function that runs a statement, given its alias, in place of a thread that would have to connect for it."""


def execute(sql: str, parameters: Parameters = None, *, using: str) -> int:
    """Execute a statement on the connection with the alias `using`, and return the number of affected rows."""
    return _run(sql, parameters, using, lambda cursor: int(cursor.rowcount))


def fetch_all(sql: str, parameters: Parameters = None, *, using: str) -> list[tuple[Any, ...]]:
    """Execute a query and return its rows."""
    rows: list[tuple[Any, ...]] = _run(sql, parameters, using, lambda cursor: cursor.fetchall())
    return rows


def _run[T](sql: str, parameters: Parameters, using: str, read: Callable[[Any], T]) -> T:
    def statement() -> T:
        with connections[using].cursor() as cursor:
            cursor.execute(sql, parameters)
            return read(cursor)

    if (run := elsewhere.get()) is not None and connections[using].connection is None:
        return run(statement, using)  # type: ignore[no-any-return]
    return statement()


def fetch_row(sql: str, parameters: Parameters = None, *, using: str) -> Any:
    """Execute a query and return its first row, or None if it has no rows."""
    rows = fetch_all(sql, parameters, using=using)
    return rows[0] if rows else None


def fetch_value(sql: str, parameters: Parameters = None, *, using: str) -> Any:
    """Execute a query and return the first column of its first row, or None if it has no rows."""
    rows = fetch_all(sql, parameters, using=using)
    return rows[0][0] if rows else None


def array_text(values: Sequence[Any]) -> str:
    """Return strings, numbers or booleans as the text of a PostgreSQL array, for a parameter such as `%s::text[]`.

    psycopg encodes a list element by element in Python, which takes ten times as long.
    """
    if values and isinstance(values[0], int) and None not in values:
        return f"{{{','.join(map(str, values))}}}"
    with suppress(TypeError):  # not all are strings
        text = '","'.join(values)
        if "\\" not in text and text.count('"') == 2 * len(values) - 2:
            return f'{{"{text}"}}'
    return f"{{{','.join(map(_element_text, values))}}}"


def _element_text(value: str | float | None) -> str:
    return "NULL" if value is None else '"' + str(value).replace("\\", "\\\\").replace('"', '\\"') + '"'


@contextmanager
def unpooled_cursor(alias: str) -> Iterator[Any]:
    """Open a cursor on a temporary connection outside the pool. Use this before a server forks.

    A pool starts threads, and a lock that one of them holds during a fork would stay locked forever in the child.
    """
    connection = connections[alias].copy()
    connection.settings_dict["OPTIONS"].pop("pool", None)
    with closing(connection), connection.cursor() as cursor:
        yield cursor


@contextmanager
def uncounted_cursor(alias: str) -> Iterator[Any]:
    """Open a cursor whose statements `assertNumQueries` does not count. It does not count an enqueue either."""
    connection: Any = connections[alias]
    with connection.cursor() as counted:
        yield connection.make_cursor(counted.cursor)


@cache
def statements(path: Path) -> Mapping[str, str]:
    """Return the statements of an .sql file by name. Each begins at a `-- name:` line."""
    parts = _NAME.split(path.read_text(encoding="utf-8"))
    return {name: body.strip().rstrip(";") for name, body in zip(parts[1::2], parts[2::2], strict=True)}


def filled(statement: str, /, **parts: str) -> str:
    """Return a statement with the SQL `parts[name]` for each `{name}`. Raises KeyError if one is not given.

    The parts are not quoted, so pass values as parameters instead.
    """
    return _PLACEHOLDER.sub(lambda found: parts[found[1]], statement)


def shortened(statement: str) -> str:
    """Return a statement without its indentation, and without comments after its first line.

    psycopg parses a statement of more than 4,096 bytes again at each call.
    """
    first, newline, rest = statement.partition("\n")
    return first + newline + _PADDING.sub(lambda found: found[1] or " ", rest).strip()


def ask_for_binary(cursor: Any) -> None:
    """Let one of Django's cursors get its results in binary, which both sides convert faster than text."""
    # Without USE_TZ, Django returns naive times, and only from text.
    if cursor.db.timezone is not None and not isinstance(cursor.cursor, psycopg.ClientCursor):
        cursor.cursor.format = Format.BINARY


class ReplicationWatch:
    """A psycopg notice handler that sets `unreplicated` if a commit did not wait for synchronous replication."""

    def __init__(self) -> None:
        self.unreplicated = False

    def __call__(self, notice: Diagnostic) -> None:
        if notice.sqlstate == _UNREPLICATED and "synchronous replication" in (notice.message_primary or ""):
            self.unreplicated = True


@contextmanager
def watch_replication(using: str) -> Iterator[ReplicationWatch]:
    """Detect a cancelled wait for synchronous replication, which PostgreSQL reports as a success with a warning."""
    wrapper = connections[using]
    wrapper.ensure_connection()
    connection: psycopg.Connection[Any] = wrapper.connection
    watch = ReplicationWatch()
    connection.add_notice_handler(watch)
    try:
        yield watch
    finally:
        connection.remove_notice_handler(watch)


def is_cut_off(error: BaseException) -> bool:
    """Return whether the error is a broken connection, in which case the server may still have executed the statement."""
    if not isinstance(error, OperationalError | InterfaceError):
        return False
    return (getattr(error.__cause__, "sqlstate", None) or "08").startswith(_BROKEN_CONNECTION)
