"""The database's own rules: roles, tables, guard and policies. The SQL files are installed after each migration."""

from pathlib import Path

PACKAGE = Path(__file__).parents[2]  # workitems/


def sql(name: str) -> str:
    """The text of an SQL file, by its path below workitems/, for example `db/guards/guard.sql`."""
    return (PACKAGE / name).read_text(encoding="utf-8")
