from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn


class Migration(migrations.Migration):
    """The earlier schedules of a periodic job, its progress by worker scope, and the times that it last skipped."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0033_free_text")]
    operations: ClassVar = [
        AddColumn("periodic_job", "earlier", "jsonb"),  # [{since, cron, timezone}], oldest first
        AddColumn("periodic_job", "handled", "jsonb"),  # {scope: the last time that was enqueued or reported}
        AddColumn("periodic_job", "skipped", "jsonb"),  # [{reason, first, last, count, is_exact}]
    ]
