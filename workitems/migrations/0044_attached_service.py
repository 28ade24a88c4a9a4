from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn


class Migration(migrations.Migration):
    """Which database a mirror's scans read, how often, and whether actions reach it."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0043_error_kinds")]
    operations: ClassVar = [
        AddColumn("attachment", "database_name", "text NOT NULL DEFAULT ''"),
        AddColumn("attachment", "interval_seconds", "int NOT NULL DEFAULT 0"),
        AddColumn("attachment", "writer", "text NOT NULL DEFAULT ''"),  # the last role and database that could act
        AddColumn("attachment", "access_checks", "jsonb NOT NULL DEFAULT '{}'"),
    ]
