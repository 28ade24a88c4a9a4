from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn


class Migration(migrations.Migration):
    """Each URL of a channel has a backlog, under a digest (features/alerting/notifications/backlog.py)."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0044_attached_service")]
    operations: ClassVar = [AddColumn("notice_channel", "urls", "jsonb")]
