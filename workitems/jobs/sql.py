"""The named statements of jobs.sql."""

from pathlib import Path

from fencewatch.workitems.db.statements import statements

SQL = statements(Path(__file__).with_name("jobs.sql"))
