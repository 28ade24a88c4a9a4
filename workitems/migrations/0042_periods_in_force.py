from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AddIndex, AlterTable

FORMER_PERIODS = """
-- A period that was shortened. It stays in force until `ends_at` (features/retention/periods.sql).
CREATE TABLE IF NOT EXISTS fencewatch.former_period (
    kind       text        NOT NULL,
    job_type   text        NOT NULL,   -- '': every job type but those in `other_than`
    other_than text[]      NOT NULL,
    state      text        NOT NULL,
    days       float8      NOT NULL,   -- Infinity: for ever
    is_chosen  boolean     NOT NULL,   -- by a user's rule
    ends_at    timestamptz NOT NULL,
    undo       jsonb,                  -- the rule whose change shortened it, and that rule's rows before
    PRIMARY KEY (kind, job_type, state, ends_at)
)
"""

RULES = """
ALTER TABLE fencewatch.retention_rule
    -- `default`, `user`, or `earlier`: a user set it before schema 23
    ADD COLUMN IF NOT EXISTS source       text    NOT NULL DEFAULT 'earlier',
    ADD COLUMN IF NOT EXISTS default_days float8,                         -- what a drop returns to; Infinity: for ever
    ADD COLUMN IF NOT EXISTS is_upgraded  boolean NOT NULL DEFAULT true   -- it was in use before schema 23
"""

# An adoption and the upgrade from format 1 have made some defaults "for ever". Set-up names owners, so only for the
# kinds that it leaves alone does an audit entry show a user's choice. Other shards go by the period alone until they
# copy main's rules again, which the new version makes them do.
# USING rewrites these few rows without triggers. An UPDATE would be audited as a decision, and refused outside main.
MARK = """
DO $mark$
DECLARE
    is_adopted boolean := EXISTS (SELECT FROM fencewatch.adoption);
    is_main boolean := EXISTS (SELECT FROM fencewatch.this_database d WHERE d.name = 'main');
    converted text[];
    chosen text[];
BEGIN
    SELECT coalesce(array_agg(s.rule) FILTER (WHERE s.reason LIKE 'upgrade from format 1, %'), '{}'),
           coalesce(array_agg(s.rule) FILTER (
               WHERE is_main AND s.rule ~ '^(work|payload|history)( |$)'
                 AND s.reason !~ '^(upgrade from format 1, |an adopted table keeps its rows )'), '{}')
      INTO converted, chosen
      FROM (SELECT e.subject ->> 'of' AS rule, coalesce(t.reason, '') AS reason
              FROM fencewatch.audit_entry e LEFT JOIN fencewatch.audit_text t USING (entry_id)
             WHERE e.verb = 'retention_set' AND e.subject ->> 'of' IS NOT NULL) s;
    EXECUTE format(
        $$ALTER TABLE fencewatch.retention_rule ALTER default_days TYPE float8
          USING CASE WHEN job_type <> '' THEN NULL
                     WHEN is_default THEN keep_days::float8
                     WHEN rtrim(kind || ' ' || state) = ANY (%L::text[]) THEN 'Infinity'
                     WHEN %L AND kind IN ('work', 'payload', 'work_table')
                     THEN CASE state WHEN '' THEN 'Infinity'::float8 END
                     ELSE ('{"work succeeded": 90, "work failed_terminal": 365, "payload": 90, "history": 365,
                             "message": 90, "conflict": 90, "reason": 1095, "outcome": "Infinity", "batch": 90,
                             "report": 1, "session": 0, "form": 7, "work_table": 7}'::jsonb
                           ->> rtrim(kind || ' ' || state))::float8 END$$,
        converted, is_adopted);
    EXECUTE format(
        $$ALTER TABLE fencewatch.retention_rule
              ALTER source TYPE text
              USING CASE WHEN coalesce(keep_days::float8, 'Infinity') = default_days
                              AND rtrim(kind || ' ' || state) <> ALL (%L::text[]) THEN 'default' ELSE 'earlier' END,
              ALTER is_upgraded TYPE boolean USING %L::boolean$$,
        chosen, EXISTS (SELECT FROM fencewatch.installed) OR EXISTS (SELECT FROM fencewatch.audit_entry));
    UPDATE fencewatch.decided SET version = version + 1 WHERE is_main;
END
$mark$
"""

HOLDS = """
ALTER TABLE fencewatch.legal_hold
    ADD COLUMN IF NOT EXISTS ends_at  timestamptz,   -- a user has lifted it, and the keeper sets lifted_at then
    ADD COLUMN IF NOT EXISTS ended_by bigint
"""


class Migration(migrations.Migration):
    """Less protection takes effect after a delay, and retention covers unresolved items and a mirror."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0041_last_lookups")]
    operations: ClassVar = [
        migrations.RunSQL([FORMER_PERIODS]),
        AlterTable(RULES),
        AlterTable(MARK),
        AlterTable(HOLDS),
        AddColumn("erasure", "deleting_since", "timestamptz"),
        AlterTable("ALTER TABLE fencewatch.tombstone DROP CONSTRAINT IF EXISTS tombstone_ended"),
        # For the tombstones of an attached table's rows (features/mirror/tombstones.sql).
        AddColumn("attachment", "salt", "uuid NOT NULL DEFAULT gen_random_uuid()"),
        AddColumn("mirrored_row", "tombstone", "jsonb"),
        AddIndex("mirrored_row_tombstones", "mirrored_row (operation_id) WHERE tombstone IS NOT NULL"),
        AddIndex(
            "mirrored_row_missed",
            "mirrored_row (row_state) WHERE tombstone ->> 'row' = 'missed'",
        ),
    ]
