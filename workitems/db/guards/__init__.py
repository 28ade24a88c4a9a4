"""The database's own rules: roles, tables, guard and policies. The SQL files are installed after each migration."""

from pathlib import Path
from typing import Any

PACKAGE = Path(__file__).parents[2]  # workitems/


def sql(name: str) -> str:
    """The text of an SQL file, by its path below workitems/, for example `db/guards/guard.sql`."""
    return (PACKAGE / name).read_text(encoding="utf-8")


def execute_script(cursor: Any, text: str) -> Any:
    """Execute one or more statements without parameters, so that % is literal. Return psycopg's cursor."""
    return cursor.connection.execute(text.encode())
