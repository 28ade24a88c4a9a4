from typing import ClassVar

from django.db import migrations

TABLES = """
-- The figures of the dashboard's charts (alerting/metrics/rollups.sql). A bucket in which all are zero has no row.
CREATE TABLE rollup (
    bucket        timestamptz NOT NULL,   -- its start
    claims        bigint      NOT NULL,   -- with the takeovers
    takeovers     bigint      NOT NULL,
    results       bigint      NOT NULL,   -- with the quarantines
    quarantines   bigint      NOT NULL,
    finished      bigint      NOT NULL,
    waits         bigint      NOT NULL,   -- claims of queued items
    waited        float8      NOT NULL,   -- the sum of their waits, in seconds
    stalled       int         NOT NULL,   -- this and the next two are peaks of the samples
    backlog       int         NOT NULL,
    unknown_age   real        NOT NULL,   -- seconds
    minutes       int         NOT NULL,   -- the bucket's length
    tenant_digest bytea       NOT NULL,   -- empty: all tenants together
    job_type      text        NOT NULL,   -- a registered one, or `unregistered`; empty: all together
    PRIMARY KEY (minutes, tenant_digest, job_type, bucket)
) WITH (fillfactor = 80);
CREATE INDEX rollup_in_time ON rollup (minutes, bucket);

-- The peak number of items of each cause on the overview.
CREATE TABLE cause_rollup (
    bucket        timestamptz NOT NULL,
    items         bigint      NOT NULL,
    minutes       int         NOT NULL,
    tenant_digest bytea       NOT NULL,   -- empty: all tenants together
    cause         bytea       NOT NULL,   -- fencewatch.cause_hash()
    PRIMARY KEY (minutes, tenant_digest, cause, bucket)
) WITH (fillfactor = 80);
CREATE INDEX cause_rollup_in_time ON cause_rollup (minutes, bucket);

-- Counted events that are not yet in `rollup`.
CREATE TABLE rollup_delta (
    minute        timestamptz NOT NULL,
    claims        bigint      NOT NULL,
    takeovers     bigint      NOT NULL,
    results       bigint      NOT NULL,
    quarantines   bigint      NOT NULL,
    finished      bigint      NOT NULL,
    waits         bigint      NOT NULL,
    waited        float8      NOT NULL,
    tenant_digest bytea       NOT NULL,
    job_type      text        NOT NULL
) WITH (vacuum_truncate = off);
ALTER TABLE rollup_delta REPLICA IDENTITY FULL;   -- without a key, a publication of all tables would forbid DELETE

CREATE TABLE rolled_up (
    only_row    boolean        PRIMARY KEY DEFAULT true CHECK (only_row),
    up_to       timestamptz    NOT NULL,                       -- the start of the minute of the last run
    sampled     tstzmultirange NOT NULL DEFAULT '{}',          -- the minutes that have a sample
    backlog_due timestamptz    NOT NULL DEFAULT '-infinity',   -- when the queue is counted again
    timeline    bigint         NOT NULL                        -- at the last run
);

-- Events to mark on charts (alerting/metrics/markers.sql).
CREATE TABLE marker (
    marker_id     bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    at            timestamptz NOT NULL,
    until         timestamptz,                      -- the end of a hold or a note
    kind          text        NOT NULL,             -- release, rollback, hold, failover or note
    label         text        NOT NULL DEFAULT '',  -- the release, or the note's text
    job_types     text[],                           -- null: all
    tenant_digest bytea       NOT NULL DEFAULT ''   -- empty: every tenant
);
CREATE INDEX marker_of_tenant ON marker (tenant_digest, at);
CREATE INDEX marker_in_time ON marker ((coalesce(until, at)));

-- The release of the application that each worker runs.
CREATE TABLE worker_release (
    worker  text    PRIMARY KEY,
    release text    NOT NULL CHECK (char_length(release) BETWEEN 1 AND 200),
    tenants bytea[] NOT NULL   -- the tenants that the worker's role sees; one empty digest: every tenant
);
"""


class Migration(migrations.Migration):
    """The rollups and markers of the dashboard's charts."""

    dependencies: ClassVar = [("workitems", "0016_list_indexes")]
    operations: ClassVar = [migrations.RunSQL(TABLES)]
