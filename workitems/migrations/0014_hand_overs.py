from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn

TABLES = """
-- The last report about each periodic task (maintenance/task_runs.sql).
CREATE TABLE IF NOT EXISTS task_run (
    task          text        PRIMARY KEY CHECK (task ~ '^[a-z_]{1,40}$'),
    every_seconds float8      NOT NULL CHECK (every_seconds BETWEEN 0 AND 31536000),
    seen_at       timestamptz NOT NULL DEFAULT clock_timestamp(),
    resumed_at    timestamptz NOT NULL DEFAULT clock_timestamp(),   -- the first report since the task was last late
    running_since timestamptz,                                      -- the start of a long run that has not ended
    failing_since timestamptz,
    error         text        CHECK (char_length(error) <= 100)     -- its class; a message may quote a row
);
"""


class Migration(migrations.Migration):
    """The hand-over of a cause to a colleague, and the runs of periodic tasks."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0013_rights_history")]
    operations: ClassVar = [
        AddColumn("taken_cause", "assignee", "bigint"),  # the colleague who has it; null: `person` has
        AddColumn("taken_cause", "notify_at", "timestamptz"),  # the notifier's next try; null: nothing is left to send
        AddColumn("taken_cause", "notified", "text[] NOT NULL DEFAULT '{}'"),  # the recipients that were reached
        AddColumn("taken_cause", "notify_failure", "text"),
        migrations.RunSQL(TABLES),
    ]
