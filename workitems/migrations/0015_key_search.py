from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddIndex

# The first eight bytes of a key of the old form. It uses `decode`, because an index may not use `convert_to`.
# `fencewatch.hex_key_start` (operations/search.sql) is the same expression.
HEX_KEY_START = r"""
substr(sha256('fencewatch/key/1'::bytea
              || int4send(octet_length(tenant_id)) || decode(replace(tenant_id, E'\\', E'\\\\'), 'escape')
              || int4send(octet_length(operation_id)) || decode(replace(operation_id, E'\\', E'\\\\'), 'escape')), 1, 8)
"""
# References from before schema 3 do not name their operation.
NAME_OPERATIONS = """
UPDATE fencewatch.provider_reference p
   SET operation_id = i.operation_id
  FROM (SELECT item_id, operation_id FROM fencewatch.work_item
        UNION ALL
        SELECT item_id, operation_id FROM fencewatch.archived_item) i
 WHERE i.item_id = p.item_id
   AND p.operation_id IS NULL
   AND EXISTS (SELECT FROM fencewatch.provider_reference WHERE operation_id IS NULL)
"""


class Migration(migrations.Migration):
    """The indexes that find an item by its idempotency key, and the exports of ids that held an item."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0014_hand_overs")]
    operations: ClassVar = [
        # The counterpart of work_item_idempotency_key: an item is in one of the two. Enqueues and claims write nothing.
        AddIndex(
            "work_item_hex_key",
            f"work_item ({HEX_KEY_START}) WHERE idempotency_key IS NULL AND attempts > 0 AND state <> 'claimed'",
        ),
        AddIndex("archived_item_idempotency_key", "archived_item (idempotency_key) WHERE idempotency_key IS NOT NULL"),
        AddIndex("archived_item_hex_key", f"archived_item ({HEX_KEY_START}) WHERE idempotency_key IS NULL"),
        AddIndex("audit_entry_exported", "audit_entry USING gin ((subject -> 'items')) WHERE verb = 'export_ids'"),
        migrations.RunSQL(NAME_OPERATIONS),
    ]
