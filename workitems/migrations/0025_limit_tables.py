from typing import ClassVar

from django.db import migrations

TABLES = """
-- One row for each limited job type. Its claims take turns by locking it (protocol/limits.sql).
CREATE TABLE limit_state (
    job_type   text PRIMARY KEY,
    drained_at timestamptz   -- when a claim last left no due item that the limits admit
) WITH (fillfactor = 20);

-- The recent starts in each scope of a limit. An empty tenant_digest or limit_key stands for all.
CREATE TABLE limit_start (
    job_type      text        NOT NULL,
    tenant_digest bytea       NOT NULL,
    limit_key     bytea       NOT NULL,
    at            timestamptz NOT NULL,
    total         bigint      NOT NULL,   -- the scope's starts so far, with those of this row
    starts        int         NOT NULL,
    expires_at    timestamptz NOT NULL,
    PRIMARY KEY (job_type, tenant_digest, limit_key, at, total)
);
CREATE INDEX limit_start_expiry ON limit_start (expires_at);
"""


class Migration(migrations.Migration):
    """The tables for limits across workers."""

    dependencies: ClassVar = [("workitems", "0024_claim_order")]
    operations: ClassVar = [migrations.RunSQL(TABLES)]
