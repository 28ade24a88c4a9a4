from typing import ClassVar

from django.db import migrations

RELABEL = """
UPDATE fencewatch.mirrored_row m SET relabel_at = '-infinity'
 WHERE m.is_open AND m.relabel_at IS NULL AND m.tombstone IS NULL
"""


class Migration(migrations.Migration):
    """Scans give each listed row its kind of error anew, because a lost connection shared one with bugs and refusals."""

    dependencies: ClassVar = [("workitems", "0048_redrive_failed")]
    operations: ClassVar = [migrations.RunSQL([RELABEL])]
