from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AddIndex


class Migration(migrations.Migration):
    """Each job type's limits, and the keyed hash of the argument by which an item is limited."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0025_limit_tables")]
    operations: ClassVar = [
        AddColumn("job_type", "limits", "jsonb"),
        AddColumn("tenant_key", "limit_secret", "bytea"),  # handed on at each rotation
        # Not `limit_key` or `concurrency_key`, which an adopted table may have.
        AddColumn("work_item", "claim_limit_key", "bytea"),
        # With `state = 'queued'`, the planner could answer its queries from another index, and read a whole backlog.
        AddIndex(
            "work_item_limit_key",
            "work_item (job_type, tenant_digest, claim_priority, claim_limit_key, available_at)"
            " WHERE claim_limit_key IS NOT NULL AND state || '' = 'queued'",
        ),
    ]
