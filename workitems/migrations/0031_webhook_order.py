from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AddIndex


class Migration(migrations.Migration):
    """A column for the fence under which a job continued after its API call, and an index on contradiction entries."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0030_provider_call")]
    operations: ClassVar = [
        AddColumn("work_item", "proceed_fence", "bigint"),  # the last claim whose job went on after its API call
        AddIndex("audit_entry_contradicts", "audit_entry (at) WHERE outcome_reason = 'contradicts'"),
    ]
