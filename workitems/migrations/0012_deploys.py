from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn

TABLES = """
-- The latest definitions of each job type (operations/deploys.sql). With shards, only main has rows.
CREATE TABLE IF NOT EXISTS job_type_version (
    job_type    text        NOT NULL,
    fingerprint text        NOT NULL,
    definition  jsonb       NOT NULL,
    former      jsonb,                                            -- for the Celery task that it replaces
    first_at    timestamptz NOT NULL DEFAULT clock_timestamp(),   -- says which of two versions is the newer
    synced_at   timestamptz NOT NULL DEFAULT clock_timestamp(),
    may_return  boolean     NOT NULL DEFAULT true,                -- it may come into force without another sync
    PRIMARY KEY (job_type, fingerprint)
);
"""


class Migration(migrations.Migration):
    """The versions of job types, and what became of a job type's code."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0011_task_attempts")]
    operations: ClassVar = [
        AddColumn("job_type", "module", "text"),  # the Python module that defines it; null: not recorded
        AddColumn("job_type", "renamed_to", "text"),  # the job type that lists this one among its former names
        AddColumn("job_type", "retired_at", "timestamptz"),
        migrations.RunSQL(TABLES),
    ]
