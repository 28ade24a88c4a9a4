"""The rules that PostgreSQL itself enforces: roles, triggers, row-level security policies and privileges.

Start with guard.sql, which validates every change to a work item. install.py installs the SQL files after each
migration, and drift.py checks that the database still matches them.
"""

from pathlib import Path
from typing import Any

from fencewatch.workitems.conf import role_names

PACKAGE = Path(__file__).parents[2]  # workitems/


def sql(name: str) -> str:
    """Return the text of an SQL file, given its path below workitems/, such as `db/guards/guard.sql`."""
    return (PACKAGE / name).read_text(encoding="utf-8")


def execute_script(cursor: Any, text: str) -> Any:
    """Execute one or more statements without parameters, so that % is literal. Return psycopg's cursor.

    Role names in `text` become this installation's.
    """
    return cursor.connection.execute(role_names.apply(text).encode())
