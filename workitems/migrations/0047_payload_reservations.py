from typing import ClassVar

from django.db import migrations

RESERVATIONS = """
-- Keeps a payload from retention (protocol/payloads.sql). A unique key on the payload would make producers wait.
CREATE TABLE fencewatch.payload_reservation (
    reservation_id bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    tenant_id      text        NOT NULL,
    payload_ref    text        NOT NULL,
    ends_at        timestamptz NOT NULL
);
CREATE INDEX payload_reservation_payload ON fencewatch.payload_reservation (tenant_id, payload_ref)
"""


class Migration(migrations.Migration):
    """A producer can protect a payload whose row another producer has locked."""

    dependencies: ClassVar = [("workitems", "0046_batch_item_key")]
    operations: ClassVar = [migrations.RunSQL([RESERVATIONS])]
