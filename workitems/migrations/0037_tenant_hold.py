from typing import ClassVar

from django.db import migrations

TABLE = """
-- The pauses of a job type for one tenant (protocol/tenant_holds.sql). The keeper deletes those that have ended.
CREATE TABLE tenant_hold (
    tenant_digest bytea       NOT NULL,
    job_type      text        NOT NULL,
    held_until    timestamptz NOT NULL,
    held_reason   text        NOT NULL,
    held_by       bigint      NOT NULL,
    PRIMARY KEY (tenant_digest, job_type)
);
"""


class Migration(migrations.Migration):
    """The table of pauses that concern one tenant."""

    dependencies: ClassVar = [("workitems", "0036_worker_usage")]
    operations: ClassVar = [migrations.RunSQL(TABLE)]
