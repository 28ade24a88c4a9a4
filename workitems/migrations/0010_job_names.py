from typing import ClassVar

from django.db import migrations

TABLES = """
-- What stays known of a job when its code changes (jobs/names.sql). Only jobs that were renamed, or that have arguments
-- with defaults, have a row. No row is ever deleted, because tombstones outlive the code.
CREATE TABLE job_name (
    name     text  PRIMARY KEY,
    prefix   text,                        -- of new operation ids, the same for all names of a job; null: never renamed
    defaults jsonb NOT NULL DEFAULT '{}'  -- the latest default of each argument that ever had one, as JSON text
);
"""


class Migration(migrations.Migration):
    """The table of jobs' names and defaults."""

    dependencies: ClassVar = [("workitems", "0009_report_basis")]
    operations: ClassVar = [migrations.RunSQL(TABLES)]
