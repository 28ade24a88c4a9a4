from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn


class Migration(migrations.Migration):
    """A report keeps what its comparison rested on (operations/reports.sql)."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0008_double_effects")]
    operations: ClassVar = [AddColumn("report", "basis", "jsonb")]
