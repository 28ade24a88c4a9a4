from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AddIndex

JOB_FLOW = """
-- The jobs of an attached table that wait, and the times for which its finished ones were seen (mirror/store/flow.sql).
CREATE TABLE IF NOT EXISTS fencewatch.job_flow (
    tenant_digest     bytea          NOT NULL,   -- empty: all tenants together
    job_type          text           NOT NULL,
    waiting           bigint         NOT NULL DEFAULT 0,      -- queued rows that are due
    waiting_since     timestamptz,                            -- of the one that has waited longest
    done_seen         tstzmultirange NOT NULL DEFAULT '{}',   -- when a success would have been counted
    failed_seen       tstzmultirange NOT NULL DEFAULT '{}',   -- and a failure
    deletes_successes boolean        NOT NULL DEFAULT false,
    done_total        bigint         NOT NULL DEFAULT 0,
    failed_total      bigint         NOT NULL DEFAULT 0,
    PRIMARY KEY (tenant_digest, job_type)
) WITH (fillfactor = 50)
"""
FINISHED_COUNT = """
-- The numbers of an attached table's jobs that succeeded or failed in each step of time.
CREATE TABLE IF NOT EXISTS fencewatch.finished_count (
    bucket        timestamptz NOT NULL,   -- its start
    done          bigint      NOT NULL,
    failed        bigint      NOT NULL,
    seconds       int         NOT NULL,   -- the bucket's length
    tenant_digest bytea       NOT NULL,   -- empty: all tenants together
    job_type      text        NOT NULL,
    PRIMARY KEY (seconds, tenant_digest, job_type, bucket)
)
"""


class Migration(migrations.Migration):
    """Counts of an attached table's finished and waiting jobs, and searches of that table."""

    atomic = False
    dependencies = [("workitems", "0051_approval_rules")]
    operations = [
        migrations.RunSQL([JOB_FLOW, FINISHED_COUNT]),
        AddIndex("finished_count_in_time", "finished_count (seconds, bucket)"),
        AddColumn("attachment", "counted_until", "timestamptz"),
        AddColumn("attachment", "counted_by", "text"),
        AddColumn("attachment", "count_fault", "text"),
        AddColumn("attachment", "waiting_at", "timestamptz"),
        AddColumn("attachment", "searches_paid_at", "timestamptz"),
        AddColumn("rollup", "longest_wait", "real"),
        AddColumn("mirrored_row", "opened_until", "timestamptz"),
        AddIndex("mirrored_row_opened", "mirrored_row (opened_until) WHERE opened_until IS NOT NULL"),
    ]
