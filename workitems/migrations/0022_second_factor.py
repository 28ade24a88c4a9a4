from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn

TABLES = """
-- A user's authenticator app and recovery codes (accounts/second_factor.sql).
CREATE TABLE IF NOT EXISTS second_factor (
    user_id         bigint      PRIMARY KEY,
    sealed_seed     bytea       NOT NULL,   -- encrypted with a key that the database lacks
    recovery_hashes bytea[]     NOT NULL,   -- of the unused codes
    created_at      timestamptz NOT NULL DEFAULT clock_timestamp(),
    last_login      timestamptz             -- the time step of the last code; no column of this name is synced
);
"""


class Migration(migrations.Migration):
    """Second factors, and job types that demand a recent sign-in."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0021_links")]
    operations: ClassVar = [AddColumn("job_type", "recent_sign_in_seconds", "int"), migrations.RunSQL(TABLES)]
