from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddIndex, AlterTable

ATTACHMENT = """
ALTER TABLE fencewatch.attachment
    ADD COLUMN IF NOT EXISTS first_read_at timestamptz,                  -- dead rows from long before are only counted
    ADD COLUMN IF NOT EXISTS first_xid     bigint,                       -- the team's next transaction id at that time
    ADD COLUMN IF NOT EXISTS doubts        text[] NOT NULL DEFAULT '{}'  -- of the last scan (mirror/status.py)
"""
ROWS = """
ALTER TABLE fencewatch.mirrored_row
    -- only under a profile
    ADD COLUMN IF NOT EXISTS row_key    text[],
    ADD COLUMN IF NOT EXISTS row_state  text,         -- as the profile reads it; the item's may be a decision of ours
    ADD COLUMN IF NOT EXISTS facts      jsonb,        -- mirror/decisions.sql
    ADD COLUMN IF NOT EXISTS due_at     timestamptz,  -- since when it is claimable, if it has no time of its own
    ADD COLUMN IF NOT EXISTS is_decided boolean NOT NULL DEFAULT false,  -- an action has parked or ended it
    ADD COLUMN IF NOT EXISTS had_twin   boolean NOT NULL DEFAULT false,  -- a later row had its operation id
    -- `vanished` or `contradicted`, until a user acknowledges it
    ADD COLUMN IF NOT EXISTS alarm      text,
    ADD COLUMN IF NOT EXISTS alarm_at   timestamptz
"""
# A row that vanished earlier. Its item no longer says whether a verdict had closed it, but its history does.
VANISHED = """
UPDATE fencewatch.mirrored_row m SET alarm = 'vanished', alarm_at = m.written_at
 WHERE m.version IS NULL AND m.is_kept AND m.alarm IS NULL
   AND (SELECT e.state_after = 'gone' AND e.state_before IN ('unknown', 'quarantined') FROM fencewatch.work_event e
         WHERE e.item_id = m.item_id AND e.verb = 'seen' AND e.state_before <> e.state_after
         ORDER BY e.event_id DESC LIMIT 1)
   AND (SELECT true FROM fencewatch.work_event e
         WHERE e.item_id = m.item_id AND e.fence = m.fence AND e.detail ->> 'verdict' = 'cannot_tell' LIMIT 1) IS NULL
"""


class Migration(migrations.Migration):
    """What a mirror keeps of a row that a profile reads, and its alarms."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0039_default_rules")]
    operations: ClassVar = [
        AlterTable(ATTACHMENT),
        AlterTable(ROWS),
        AddIndex("mirrored_row_key", "mirrored_row USING hash (row_key)"),
        AddIndex("mirrored_row_dead", "mirrored_row (item_id) WHERE row_state = 'dead' AND is_open"),
        AddIndex("mirrored_row_due", "mirrored_row (due_at) WHERE due_at IS NOT NULL"),
        AddIndex("mirrored_row_alarms", "mirrored_row (alarm, alarm_at) WHERE alarm IS NOT NULL"),
        AddIndex("mirrored_row_tenant_alarms", "mirrored_row (tenant_id, alarm, alarm_at) WHERE alarm IS NOT NULL"),
        migrations.RunSQL(VANISHED),
    ]
