from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AddIndex


class Migration(migrations.Migration):
    """Each item's priority, and the index by which workers serve tenants and priorities in turn."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0023_single_sign_on")]
    operations: ClassVar = [
        # Not `priority`, because many tables that are adopted have such a column.
        AddColumn("work_item", "claim_priority", "smallint NOT NULL DEFAULT 0"),
        # With `state = 'queued'`, the planner could confuse this index with the other two of queued items.
        AddIndex(
            "work_item_partition",
            "work_item (job_type, tenant_digest, claim_priority, available_at) WHERE nullif(state, 'queued') IS NULL",
        ),
    ]
