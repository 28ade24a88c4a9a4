from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AlterTable

# A rule that has no entry in the audit log is still the one of migration 0001. Other shards also have entries for the
# rules that they copied from main, so they go by the period alone until they copy them again.
# USING rewrites these few rows without triggers. An UPDATE would be audited as a decision, and refused outside main.
MARK = """
DO $mark$
BEGIN
    EXECUTE format(
        $$ALTER TABLE fencewatch.retention_rule ALTER is_default TYPE boolean
          USING kind = 'work' AND job_type = '' AND 'work ' || state <> ALL (%L::text[])
                AND ((state, keep_days) IN (('succeeded', 90), ('failed_terminal', 365))) IS TRUE$$,
        ARRAY(SELECT DISTINCT e.subject ->> 'of' FROM fencewatch.audit_entry e, fencewatch.this_database d
               WHERE d.name = 'main' AND e.verb = 'retention_set' AND e.subject ->> 'of' IS NOT NULL));
END
$mark$
"""


class Migration(migrations.Migration):
    """Mark the retention rules of states that no user has set. They give way to a longer general rule."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0038_recent_denials")]
    operations: ClassVar = [
        AddColumn("retention_rule", "is_default", "boolean NOT NULL DEFAULT false"),
        AlterTable(MARK),
    ]
