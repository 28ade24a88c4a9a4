from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn


class Migration(migrations.Migration):
    """A report says whether an item's absence from it counts, and why not."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0008_double_effects")]
    operations: ClassVar = [AddColumn("report", "absence", "jsonb")]
