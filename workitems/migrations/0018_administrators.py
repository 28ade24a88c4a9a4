from typing import ClassVar

from django.db import migrations

COLUMNS = """
SET LOCAL lock_timeout = '3s';
-- verb_right keeps its list of roles, so no permission can be given to an administrator.
ALTER TABLE membership
    DROP CONSTRAINT membership_role_known,
    ADD CONSTRAINT membership_role_known
        CHECK (role IN ('viewer', 'operator', 'approver', 'auditor', 'administrator')),
    ADD COLUMN ends_at    timestamptz,   -- the right does not count from this moment on; null: it has no end
    ADD COLUMN from_group text;          -- the identity provider's group that gives it; null: given by hand
ALTER TABLE team_member
    ADD COLUMN ends_at    timestamptz,
    ADD COLUMN from_group text;
ALTER TABLE auth_user ADD COLUMN closed_at timestamptz;   -- an administrator has closed it, so it stays inactive
"""


class Migration(migrations.Migration):
    """Add the role `administrator`, end dates of roles and teams, and closed accounts."""

    dependencies: ClassVar = [("workitems", "0017_rollups")]
    operations: ClassVar = [migrations.RunSQL([COLUMNS])]
