from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn

TABLES = """
-- A token with which a program reports providers' webhooks over HTTP (jobs/webhook_tokens.sql). Only its hash is kept.
CREATE TABLE IF NOT EXISTS webhook_token (
    token_id   bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    token_hash bytea       NOT NULL CHECK (octet_length(token_hash) = 32),
    label      text        NOT NULL CHECK (char_length(label) BETWEEN 1 AND 100),
    job_types  text[]      NOT NULL CHECK (cardinality(job_types) BETWEEN 1 AND 100),
    tenants    bytea[]     NOT NULL CHECK (cardinality(tenants) BETWEEN 1 AND 1000),   -- their digests
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    expires_at timestamptz NOT NULL,
    revoked_at timestamptz,
    CONSTRAINT webhook_token_once UNIQUE (token_hash)
);
"""


class Migration(migrations.Migration):
    """Tokens for settling items over HTTP."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0018_administrators")]
    operations: ClassVar = [
        migrations.RunSQL(TABLES),
        AddColumn("early_webhook", "token_id", "bigint"),  # the webhook token that reported it; null: `Job.settle`
    ]
