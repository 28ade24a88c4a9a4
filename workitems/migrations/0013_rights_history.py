from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AddIndex


class Migration(migrations.Migration):
    """Find audit entries by their action or request, and know since when accounts are audited."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0012_deploys")]
    operations: ClassVar = [
        AddColumn("this_database", "accounts_audited_since", "timestamptz"),  # set by audit/rights_history.sql
        AddIndex("audit_entry_of_verb", "audit_entry (verb, at, entry_id)"),
        AddIndex("audit_entry_of_request", 'audit_entry (request_id COLLATE "C") WHERE request_id IS NOT NULL'),
    ]
