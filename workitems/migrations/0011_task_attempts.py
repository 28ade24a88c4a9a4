from typing import ClassVar

from django.db import migrations

TABLES = """
-- One row for each claim that started a task of django.tasks (task_backend/records.sql). Its texts may quote anything,
-- so no page reads them. A row goes with its item.
CREATE TABLE task_attempt (
    item_id     bigint      NOT NULL,
    fence       bigint      NOT NULL,
    worker      text        NOT NULL,
    started_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    returned    text        CHECK (octet_length(returned) <= 1048576),  -- JSON; null: None, or it has not returned
    error_class text,
    traceback   text,
    PRIMARY KEY (item_id, fence)
);
"""


class Migration(migrations.Migration):
    """The table for the results of django.tasks."""

    dependencies: ClassVar = [("workitems", "0010_job_names")]
    operations: ClassVar = [migrations.RunSQL(TABLES)]
