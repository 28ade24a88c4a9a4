from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddIndex


class Migration(migrations.Migration):
    """An index of the answers "did not happen" by their age, for the overview's counts."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0037_tenant_hold")]
    operations: ClassVar = [
        AddIndex("reconcile_run_denials", "reconcile_run (asked_at) WHERE verdict = 'did_not_happen'")
    ]
