from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AddIndex

WITH_FAULT = "WHERE state NOT IN ('queued', 'claimed', 'succeeded') AND NOT closed AND fault <> ''"


class Migration(migrations.Migration):
    """A mirror's causes go by the kind of error, which is in `fault` (features/mirror/labels.sql)."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0042_periods_in_force")]
    operations: ClassVar = [
        AddColumn("mirrored_row", "relabel_at", "timestamptz DEFAULT '-infinity'"),
        AddIndex("mirrored_row_to_relabel", "mirrored_row (relabel_at) WHERE is_open AND relabel_at IS NOT NULL"),
        AddIndex("work_item_fault", f"work_item (state, job_type, fault, updated_at) {WITH_FAULT} AND attempts >= 0"),
        AddIndex(
            "work_item_fault_of_tenant",
            f"work_item (tenant_digest, state, job_type, fault, updated_at, op_digest) {WITH_FAULT}",
        ),
    ]
