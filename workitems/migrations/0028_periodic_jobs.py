from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn

TABLES = """
-- The progress of each periodic job on this shard (worker/periodic_jobs.sql).
CREATE TABLE IF NOT EXISTS periodic_job (
    job_type       text PRIMARY KEY,
    since          timestamptz NOT NULL,   -- when the schedule came into force
    closed_until   timestamptz,            -- the last time that an earlier definition of the job type enqueued
    timeline       bigint      NOT NULL,
    timeline_since timestamptz,            -- when a worker last noticed a failover or a restore
    last_at        timestamptz,            -- the last scheduled time that was enqueued
    problem        text
);
"""


class Migration(migrations.Migration):
    """The schedules of periodic jobs, and their progress."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0027_job_type_priority")]
    operations: ClassVar = [AddColumn("job_type", "schedule", "jsonb"), migrations.RunSQL(TABLES)]
