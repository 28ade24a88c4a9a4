from typing import ClassVar

from django.db import migrations

TABLE = """
-- Where the searches of a limited job type begin (protocol/limit_cursor.sql). Rows are replaced and never updated: an
-- old snapshot keeps every version of an updated row, and a reader would pass through them all to find the newest.
CREATE TABLE limit_cursor (
    job_type      text          NOT NULL,   -- as in limit_state
    number        bigint        NOT NULL,   -- the highest one is in force
    names         text[]        NOT NULL,   -- the job types that were searched
    claimed_from  timestamptz   NOT NULL,   -- each claimed item has a claimed_at from here on,
    older_claims  timestamptz[] NOT NULL,   -- or one of these
    due_from      timestamptz   NOT NULL,   -- no queued item was due earlier
    expiring_from timestamptz   NOT NULL,   -- no row of limit_start expires earlier
    made_at       timestamptz   NOT NULL,
    valid_until   timestamptz   NOT NULL,
    PRIMARY KEY (job_type, number)
);
"""


class Migration(migrations.Migration):
    """The table by which limits skip the rows that an old snapshot keeps."""

    dependencies: ClassVar = [("workitems", "0034_skipped_times")]
    operations: ClassVar = [migrations.RunSQL(TABLE)]
