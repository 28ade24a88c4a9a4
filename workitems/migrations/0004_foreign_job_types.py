from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AlterTable


class Migration(migrations.Migration):
    """The columns of job types that a file declares for the rows of foreign workers."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0003_provider_columns")]
    operations: ClassVar = [
        AddColumn("job_type", "declared_at", "timestamptz"),  # its last change in the file; null: it is from code
        AddColumn("job_type", "operation_prefix", "text"),  # '': any operation id; null: it has no rows
        AddColumn("job_type", "payload_ref_prefix", "text"),
        AddColumn("job_type", "reads_payloads", "boolean"),  # the file says where its payloads are
        AddColumn("adoption", "erased_tenants", "bytea[] NOT NULL DEFAULT '{}'"),  # by fencewatch.erased_mark
        # Foreign workers retry as they please, and a target that drops no repeats may still have a look-up.
        AlterTable(
            "ALTER TABLE fencewatch.job_type DROP CONSTRAINT plain_external_runs_once,"
            " ADD CONSTRAINT plain_external_runs_once CHECK (target <> 'D' OR name = 'legacy'"
            " OR auto_redrives = 0 AND (declared_at IS NOT NULL OR max_attempts = 1 AND NOT reconciles))"
        ),
    ]
