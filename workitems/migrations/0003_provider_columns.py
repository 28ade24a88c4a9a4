from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AddIndex


class Migration(migrations.Migration):
    """The columns for idempotency keys and pending items, and the indexes by which a webhook finds its item."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0002_provider_tables")]
    operations: ClassVar = [
        AddColumn("work_item", "idempotency_key", "uuid"),  # null: the key has the old form, 64 hexadecimal digits
        AddColumn("work_item", "pending_since", "timestamptz"),  # when the provider first said so
        AddColumn("job_type", "drops_repeats", "boolean"),  # false: nobody has said that its API does
        AddColumn("provider_reference", "operation_id", "text"),  # no index leads from item_id to the item
        # Enqueues and claims write nothing here.
        AddIndex(
            "work_item_idempotency_key",
            "work_item (idempotency_key) WHERE idempotency_key IS NOT NULL AND attempts > 0 AND state <> 'claimed'",
        ),
        AddIndex(
            "work_item_pending",
            "work_item (tenant_digest, job_type, pending_since) WHERE state = 'queued' AND pending_since IS NOT NULL",
        ),
        AddIndex("provider_reference_by_text", "provider_reference (reference)"),
    ]
