from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn


class Migration(migrations.Migration):
    """The priority of a job type's items whose producer names none. Null stands for 0."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0026_limit_columns")]
    operations: ClassVar = [AddColumn("job_type", "priority", "smallint")]
