from django.db import migrations

from fencewatch.workitems.migrating import AddIndex

NAME_IN_USE = """
-- The names that have occurred in each tenant of an attached table (db/guards/visible_names.sql). A row may be there
-- twice: with a unique key, a scan and an action that meet the same new name would wait for each other.
CREATE TABLE IF NOT EXISTS fencewatch.name_in_use (
    tenant_digest bytea NOT NULL,
    kind          text  NOT NULL,   -- what it is the name of, such as job_type
    name          text  NOT NULL
)
"""


class Migration(migrations.Migration):
    """The job types that occur in each tenant of an attached table."""

    atomic = False
    dependencies = [("workitems", "0054_audit_who_and_id_forms")]
    operations = [
        migrations.RunSQL(NAME_IN_USE),
        AddIndex("name_in_use_of_tenant", "name_in_use (tenant_digest, kind, name)"),
    ]
