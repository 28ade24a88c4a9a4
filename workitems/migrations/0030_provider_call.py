from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn


class Migration(migrations.Migration):
    """What a preset needs to look a reference up: the operation that was called, a path and an account."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0029_mirror")]
    operations: ClassVar = [AddColumn("provider_reference", "call", "jsonb")]
