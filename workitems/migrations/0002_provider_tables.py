from typing import ClassVar

from django.db import migrations

TABLES = """
-- What makes the idempotency keys of this installation its own (protocol/keys.sql).
CREATE TABLE key_namespace (
    only_row      boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    namespace     uuid    NOT NULL DEFAULT gen_random_uuid(),
    for_all_types boolean NOT NULL,              -- false: an earlier release may have sent keys of the old form
    for_types     text[]  NOT NULL DEFAULT '{}'  -- then only these job types get UUIDs
);
INSERT INTO key_namespace (for_all_types)
VALUES (NOT EXISTS (SELECT FROM installed) AND coalesce(current_setting('fencewatch.format_1_tables', true), '') = '');

-- The last pause that the provider of each job type has asked for (protocol/providers.sql).
CREATE TABLE rate_limit (
    job_type text        PRIMARY KEY,
    since    timestamptz NOT NULL,
    until    timestamptz NOT NULL
);

-- What webhooks have said about references that no item has yet (jobs/webhooks.sql).
CREATE TABLE early_webhook (
    reference_hash bytea       PRIMARY KEY,
    state          text        CHECK (state IN ('succeeded', 'failed_terminal')),  -- null: they contradict each other
    outcome_code   text        NOT NULL,
    at             timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX early_webhook_at ON early_webhook (at);
"""


class Migration(migrations.Migration):
    """The tables for idempotency keys, rate limits and webhooks."""

    dependencies: ClassVar = [("workitems", "0001_tables")]
    operations: ClassVar = [migrations.RunSQL(TABLES)]
