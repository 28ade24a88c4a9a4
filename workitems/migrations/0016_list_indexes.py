from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddIndex

# Succeeded items that needed several tries or more than a minute. An ordinary item never enters these indexes.
EVENTFUL = (
    "(updated_at, enqueued_at, attempts) WHERE state = 'succeeded'"
    " AND (attempts > 1 OR (fence & 4294967295) > 1 OR updated_at - enqueued_at > interval '1 minute')"
)


class Migration(migrations.Migration):
    """Indexes for the list's filters by worker, period and attempts (queries/past.py)."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0015_key_search")]
    operations: ClassVar = [
        AddIndex("work_item_eventful", f"work_item {EVENTFUL}"),
        AddIndex("archived_item_eventful", f"archived_item {EVENTFUL}"),
        # One for each partition, because an index of the whole table cannot be built concurrently.
        *(
            AddIndex(f"work_event_{part}_claims", f"work_event_{part} (worker, at) WHERE verb IN ('claim', 'takeover')")
            for part in range(13)
        ),
    ]
