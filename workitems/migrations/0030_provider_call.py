from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn


class Migration(migrations.Migration):
    """A JSON column for the request, first status and account headers of the call behind a provider reference."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0029_mirror")]
    operations: ClassVar = [AddColumn("provider_reference", "call", "jsonb")]
