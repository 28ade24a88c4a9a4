from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AlterTable

TABLES = """
-- The team's table that this database mirrors (mirror/). Without a row, work_item is an ordinary work table.
CREATE TABLE IF NOT EXISTS attachment (
    only_row        boolean     PRIMARY KEY DEFAULT true CHECK (only_row),
    names           jsonb       NOT NULL,               -- of the table, its columns and its states
    is_temporary    boolean     NOT NULL,               -- `fencewatch watch`
    read_only       text        NOT NULL DEFAULT '',    -- why no action can be sent; empty if it can
    -- the team's server, as last read
    server          jsonb       NOT NULL DEFAULT '{}',
    next_xid        bigint,
    server_at       timestamptz NOT NULL DEFAULT '-infinity',
    restored_at     timestamptz,                        -- when a restore or a failover was last noticed
    resumed_at      timestamptz,                        -- verdicts from before this are void
    -- the last scan
    table_name      text        NOT NULL DEFAULT '',
    absent          text[]      NOT NULL DEFAULT '{}',  -- the usual columns that the table lacks
    hides_rows      boolean     NOT NULL DEFAULT false,
    has_index       boolean     NOT NULL DEFAULT true,
    index_statement text        NOT NULL DEFAULT '',
    scanned_at      timestamptz,                        -- pages judge leases as of then
    lag_seconds     float8      NOT NULL DEFAULT 0,
    took_seconds    float8      NOT NULL DEFAULT 0,
    share           float8,                             -- of the table, during the first scan
    is_complete     boolean     NOT NULL DEFAULT false,
    fault           text        NOT NULL DEFAULT ''
);

-- What the mirror knows of an item's row in the team's table, besides the columns of work_item.
CREATE TABLE IF NOT EXISTS mirrored_row (
    item_id        bigint      PRIMARY KEY,
    tenant_id      text        NOT NULL,
    operation_id   text        NOT NULL,
    item_operation text,                   -- the item's operation id, if another row's item has the row's own
    version        bigint,                 -- a hash of the mapped columns; null if the row has vanished
    fence          bigint      NOT NULL,   -- as last read, or last written
    moves          int         NOT NULL DEFAULT 0,   -- under this fence, besides heartbeats and a claim's end
    lease_until    timestamptz,            -- the last lease that the row was seen with
    is_open        boolean     NOT NULL,   -- it has neither succeeded nor vanished
    is_shared      boolean     NOT NULL,   -- another row has the same identity
    is_kept        boolean     NOT NULL,   -- it needed an operator at some time, so it stays, with its history
    written_at     timestamptz NOT NULL,   -- a reading that began earlier must not overwrite it
    failed_at      timestamptz             -- when the table last refused a change
) WITH (fillfactor = 80);
CREATE INDEX IF NOT EXISTS mirrored_row_passed ON mirrored_row (item_id) WHERE NOT is_open AND NOT is_kept;
CREATE INDEX IF NOT EXISTS mirrored_row_shared ON mirrored_row (item_id) WHERE is_open AND is_shared;

-- Numbers of the team's rows that are malformed, or not mirrored.
CREATE TABLE IF NOT EXISTS mirror_count (
    tenant_digest bytea,
    state         text   NOT NULL,
    flaw          text   NOT NULL,
    items         bigint NOT NULL,
    oldest_at     timestamptz
);

-- A change that may have been committed in the team's table, and has no audit entry yet (mirror/intents.sql).
CREATE TABLE IF NOT EXISTS intent (
    item_id   bigint      PRIMARY KEY,
    at        timestamptz NOT NULL DEFAULT clock_timestamp(),
    change    jsonb       NOT NULL,   -- the item after it, its event and its audit entry
    our_xid   xid8        NOT NULL,
    their_xid xid8        NOT NULL,
    server    jsonb       NOT NULL,   -- which server gave out their_xid, and in which of its runs
    version   bigint      NOT NULL    -- of the row after the change
);
"""


class Migration(migrations.Migration):
    """The mirror of a team's table, and audit entries for changes whose outcome nobody can tell."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0028_periodic_jobs")]
    operations: ClassVar = [
        migrations.RunSQL(TABLES),
        AlterTable(
            "ALTER TABLE fencewatch.epoch DROP CONSTRAINT epoch_suspended_because_check,"
            " ADD CONSTRAINT epoch_suspended_because_check"
            " CHECK (suspended_because IN ('went_back', 'published_seal', 'by_hand', 'table_restored'))"
        ),
        AlterTable(
            "ALTER TABLE fencewatch.audit_entry DROP CONSTRAINT outcome_known, ADD CONSTRAINT outcome_known"
            " CHECK (outcome IN ('applied', 'changed', 'refused', 'busy', 'undecidable')) NOT VALID"
        ),
        migrations.RunSQL("ALTER TABLE fencewatch.audit_entry VALIDATE CONSTRAINT outcome_known"),
    ]
