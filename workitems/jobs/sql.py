"""The SQL statements that the `jobs` package runs, loaded by name from the file jobs.sql."""

from pathlib import Path

from fencewatch.workitems.db.statements import statements

SQL = statements(Path(__file__).with_name("jobs.sql"))
