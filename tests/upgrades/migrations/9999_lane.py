from pkgutil import iter_modules

from django.db import migrations

from fencewatch.workitems import migrations as released
from fencewatch.workitems.migrating import AddColumn, AddIndex, Backfill


class Migration(migrations.Migration):
    atomic = False
    dependencies = [("workitems", max(module.name for module in iter_modules(released.__path__)))]
    operations = [
        AddColumn("work_item", "lane", "int"),
        Backfill("work_item", "lane", "fence % 7 + length(operation_id)"),  # each claim changes it
        AddIndex("work_item_lane", "work_item (lane) WHERE state = 'queued'"),
    ]
