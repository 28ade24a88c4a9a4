from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AddIndex, Backfill

APPROVAL_RULE = """
-- What a team has chosen for a job type of its own workers (operations/approval_rules.sql).
CREATE TABLE IF NOT EXISTS fencewatch.approval_rule (
    job_type      text PRIMARY KEY,   -- empty for the default
    rule          text CHECK (rule IN ('two', 'one', 'harmless')),   -- null: the default applies
    wanted        text CHECK (wanted IN ('one', 'harmless')),        -- a looser rule that waits for a second approver
    request_entry bigint,             -- the audit entry of that request, with its user, time and reason
    CONSTRAINT default_is_not_harmless CHECK (job_type <> '' OR 'harmless' NOT IN (rule, wanted))
)
"""
# The overview asks only a new installation for its default.
KEEP_TWO = """
INSERT INTO fencewatch.approval_rule (job_type, rule)
SELECT '', 'two' WHERE EXISTS (SELECT FROM fencewatch.auth_user)
ON CONFLICT DO NOTHING
"""
# As fencewatch.job_type_concerned. The column is no part of an entry's sealed bytes.
JOB_TYPE_OF_ENTRY = """
SELECT CASE WHEN e.digest IS NOT NULL
            THEN coalesce((SELECT w.job_type FROM fencewatch.item_key k
                             JOIN fencewatch.work_item w USING (tenant_id, operation_id)
                            WHERE k.op_digest = e.digest),
                          (SELECT a.job_type FROM fencewatch.archived_item a WHERE a.op_digest = e.digest),
                          (SELECT t.job_type FROM fencewatch.tombstone t WHERE t.op_digest = e.digest))
            WHEN e.of_batch IS NOT NULL
            THEN (SELECT min(i.job_type) FROM fencewatch.batch_item i WHERE i.batch_id = e.of_batch
                  HAVING min(i.job_type) = max(i.job_type))
            ELSE (SELECT t.name FROM fencewatch.job_type t WHERE t.name = e.named) END
  FROM (SELECT op_digest AS former, batch AS of_batch, subject ->> 'of' AS named) own,
       LATERAL (SELECT coalesce((SELECT f.op_digest FROM fencewatch.former_digest f WHERE f.former = own.former),
                                own.former), own.of_batch, own.named OFFSET 0) e (digest, of_batch, named)
"""


class Migration(migrations.Migration):
    """Approval rules, batches of two steps, and the job type of audit entries."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0050_retrying_and_old_rows")]
    operations: ClassVar = [
        migrations.RunSQL([APPROVAL_RULE, KEEP_TWO]),
        AddColumn("job_type", "file_sets_rule", "boolean"),
        AddColumn("batch", "notes", "text[]"),
        AddColumn("batch_item", "is_at_follow_up", "boolean"),
        AddColumn("audit_entry", "job_type", "text"),
        Backfill("audit_entry", "job_type", JOB_TYPE_OF_ENTRY),
        AddIndex("audit_entry_of_type", "audit_entry (job_type, at, entry_id) WHERE job_type IS NOT NULL"),
    ]
