from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn


class Migration(migrations.Migration):
    """The slots and connections that each job type holds in a worker."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0035_limit_cursor")]
    operations: ClassVar = [AddColumn("worker_presence", "usage", "jsonb")]  # null: the worker reports none
