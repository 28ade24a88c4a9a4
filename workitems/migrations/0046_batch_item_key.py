from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddIndex, AlterTable


class Migration(migrations.Migration):
    """Without statistics, the planner reads a whole batch through batch_item_once to find one place."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0045_notice_backlogs")]
    operations: ClassVar = [
        # The condition holds for all rows. It keeps the index from a search that names no digest.
        AddIndex("batch_item_digest", "batch_item (batch_id, op_digest) WHERE op_digest IS NOT NULL", is_unique=True),
        AlterTable("ALTER TABLE batch_item DROP CONSTRAINT IF EXISTS batch_item_once"),
    ]
