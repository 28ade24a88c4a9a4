from django.db import migrations

from fencewatch.workitems.migrating import AddIndex

# WHO in features/audit/entries.py.
WHO = (
    "CASE WHEN second_person IS NOT NULL AND op_digest IS NOT NULL AND batch IS NULL"
    " AND verb NOT IN ('agree', 'decline', 'withdraw') THEN second_person ELSE actor END"
)
# `fencewatch.folded_id` and `fencewatch.id_form` in audit/free_text.sql.
FOLDED = "btrim(lower(operation_id), '#/=_-.:(){}[]<>')"
PARTS = (
    "^([a-z]+)[0-9]+$|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[a-z0-9._+-]+(@)[a-z0-9.-]+|[a-z0-9]*[0-9][a-z0-9]*"
)
FORM = (
    f"hashtextextended(CASE WHEN {FOLDED} ~ '^[0-9]+$' THEN '0'"
    rf" ELSE regexp_replace({FOLDED}, '{PARTS}', '\1\2#', 'g') END, 0)"
)
# Under a mapping, an action has left an item without a label if it could not write the row's outcome code.
RELABEL = """
UPDATE fencewatch.mirrored_row m SET relabel_at = '-infinity'
  FROM fencewatch.work_item w
 WHERE m.is_open AND m.relabel_at IS NULL AND m.tombstone IS NULL AND m.facts IS NULL
   AND (w.tenant_id, w.operation_id) = (m.tenant_id, coalesce(m.item_operation, m.operation_id))
   AND w.state IN ('unknown', 'quarantined', 'failed_terminal') AND w.fault = '' AND w.outcome_code IS NOT NULL
"""


class Migration(migrations.Migration):
    """Indexes for the audit log's filter by user and for the check of reasons, and labels for free text in codes."""

    atomic = False
    dependencies = [("workitems", "0053_void_requests")]
    operations = [
        AddIndex("audit_entry_of_who", f"audit_entry (({WHO}), at)"),
        AddIndex(
            "mirrored_row_by_form", f"mirrored_row ({FORM}, tenant_id, char_length({FOLDED})) WHERE tombstone IS NULL"
        ),
        migrations.RunSQL([RELABEL]),
    ]
