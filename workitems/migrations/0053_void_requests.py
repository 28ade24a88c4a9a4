from django.db import migrations

from fencewatch.workitems.migrating import AlterTable


class Migration(migrations.Migration):
    """A request can end as `void`, because its user has lost access."""

    atomic = False
    dependencies = [("workitems", "0052_job_flow")]
    operations = [
        AlterTable(
            "ALTER TABLE fencewatch.second_person_request DROP CONSTRAINT request_ended_known,"
            " ADD CONSTRAINT request_ended_known"
            " CHECK (ended_as IN ('agreed', 'declined', 'withdrawn', 'expired', 'overtaken', 'void')) NOT VALID"
        ),
        migrations.RunSQL("ALTER TABLE fencewatch.second_person_request VALIDATE CONSTRAINT request_ended_known"),
    ]
