from typing import ClassVar

from django.db import migrations

TABLE = """
-- The keys that a DELETE has just removed from an adopted table, as hashes (retention/deletes.sql).
CREATE TABLE deleted_key (
    key_hash bigint PRIMARY KEY
);
"""

# A rule that has no entry in the audit log is still the one of migration 0001. An adoption has its row before it runs
# this migration. Other databases get their rules from the main one.
RULES = """
DO $rules$
DECLARE
    set_by_people text[];
BEGIN
    IF NOT EXISTS (SELECT FROM adoption, this_database d WHERE d.name = 'main') THEN
        RETURN;
    END IF;
    PERFORM set_config('fencewatch.reason', 'an adopted table keeps its rows until somebody sets a rule', true);
    set_by_people := ARRAY(SELECT subject ->> 'of' FROM audit_entry WHERE verb = 'retention_set');
    INSERT INTO retention_rule (kind) VALUES ('work') ON CONFLICT DO NOTHING;
    IF FOUND THEN   -- these would come before a general rule that somebody sets later
        DELETE FROM retention_rule
         WHERE kind = 'work' AND job_type = '' AND (state, keep_days) IN (('succeeded', 90), ('failed_terminal', 365))
           AND 'work ' || state <> ALL (array_remove(set_by_people, NULL));
    END IF;
    UPDATE retention_rule SET keep_days = NULL, set_at = clock_timestamp()
     WHERE (kind, job_type, state, keep_days) = ('payload', '', '', 90)
       AND kind <> ALL (array_remove(set_by_people, NULL));
    UPDATE retention_count SET due = 0, held = 0, due_since = NULL;   -- until the next round, which begins at once
    UPDATE retention_round SET began_at = '-infinity', ended_at = '-infinity';
END
$rules$;
"""


class Migration(migrations.Migration):
    """In an adopted table, the team's programs may delete finished rows, and Fencewatch deletes none without a rule."""

    dependencies: ClassVar = [("workitems", "0004_foreign_job_types")]
    operations: ClassVar = [migrations.RunSQL([TABLE]), migrations.RunSQL([RULES])]
