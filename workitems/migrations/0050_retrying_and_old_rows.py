from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AddIndex, AlterTable

OLD_ROWS = """
-- What operators have decided about the dead rows from long before the first scan (operations/old_rows.sql).
CREATE TABLE IF NOT EXISTS fencewatch.old_rows (
    tenant_digest bytea   NOT NULL,
    job_type      text    NOT NULL,
    is_brought_in boolean NOT NULL DEFAULT false,
    written_off   bigint  NOT NULL DEFAULT 0,   -- a number of rows, so that further ones are not written off unseen
    PRIMARY KEY (tenant_digest, job_type)
)
"""
NOTICE = """
ALTER TABLE fencewatch.notice DROP CONSTRAINT notice_state_check, ADD CONSTRAINT notice_state_check CHECK (
    state IN ('unknown', 'quarantined', 'failed_terminal', 'stalled', 'retrying', 'first_run', 'second_person',
              'key_record', 'statement', 'trouble', 'batch'))
"""
# Scans now list the dead rows that they only counted. Nobody is notified of those written before the last scan.
QUIET = """
UPDATE fencewatch.attachment a SET quiet_before_xid = a.next_xid
 WHERE EXISTS (SELECT FROM fencewatch.mirror_count c WHERE (c.state, c.flaw) = ('dead', 'unlisted'))
"""
# The next scan reads the queued rows again, to find out which are retrying.
REREAD = """
UPDATE fencewatch.mirrored_row m SET relabel_at = '-infinity'
 WHERE m.is_open AND NOT m.is_kept
   AND (SELECT w.state = 'queued' FROM fencewatch.work_item w
         WHERE (w.tenant_id, w.operation_id) = (m.tenant_id, coalesce(m.item_operation, m.operation_id)))
"""


class Migration(migrations.Migration):
    """Items that keep failing, and an attached table's old and unreadable rows."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0049_finer_error_kinds")]
    operations: ClassVar = [
        AddColumn("work_item", "failing_since", "timestamptz"),
        AddColumn("work_item", "failed_with", "text"),
        AddIndex(
            "work_item_retrying",
            "work_item (tenant_digest, job_type, failing_since, op_digest) WHERE failing_since IS NOT NULL",
        ),
        AddColumn("attachment", "quiet_before_xid", "bigint"),
        AddColumn("attachment", "has_more_job_types", "boolean"),
        AddColumn("mirror_count", "job_type", "text"),
        AddColumn("mirrored_row", "is_quiet", "boolean"),
        AddColumn("mirrored_row", "unreadable", "text"),
        AddIndex("mirrored_row_quiet", "mirrored_row (item_id) WHERE is_quiet"),
        AddIndex("mirrored_row_unreadable", "mirrored_row (tenant_id, item_id) WHERE unreadable IS NOT NULL"),
        AlterTable(NOTICE),
        migrations.RunSQL([OLD_ROWS, QUIET, REREAD]),
    ]
