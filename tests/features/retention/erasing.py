"""What tests do with erasures: leave traces, look, start, agree, and let the keeper work."""

import uuid
from typing import Any

from django.conf import settings

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.features.retention import erasures, id_list, tasks
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.models import Erasure
from tests.factories.actions import reconcile_with
from tests.factories.items import claim_one, enqueue
from tests.factories.tombstones import store_long_ago

BODY = b'{"name": "Grace Hopper"}'


def digest(superuser: Any, tenant_id: str) -> bytes:
    return bytes(superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [tenant_id]).fetchone()[0])


def preview(person: Any, tenant: bytes, operations: list[str] | None) -> uuid.UUID:
    with operator_context(person.pk, writes=True):
        ids = None if operations is None else id_list.ids_in("\n".join(operations))
        made = erasures.preview(tenant, ids, key=settings.CONTEXT_KEY).erasure_id
    assert made
    return made


def start(person: Any, erasure: uuid.UUID) -> str:
    with operator_context(person.pk, writes=True):
        return erasures.start(erasure, reason="request 17").sentence


def agree(person: Any, erasure: uuid.UUID) -> str:
    with operator_context(person.pk, writes=True):
        return erasures.agree(erasure, reason="checked the contract").sentence


def read(person: Any, erasure: uuid.UUID) -> Erasure:
    with operator_context(person.pk):
        return Erasure.objects.get(erasure_id=erasure)


def keeper_works(superuser: Any, *, hours: int = 2) -> None:
    """Let the keeper erase now, and again after some hours. No payload was stored during the last day."""
    store_long_ago(superuser)
    tasks.erase()
    for _ in range(3):
        superuser.execute(
            "UPDATE erasure SET due_at = clock_timestamp() WHERE due_at IS NOT NULL;"
            "UPDATE erasure_item SET looked_at = looked_at - interval '1 minute';"
            f"UPDATE tombstone SET written_at = written_at - interval '{hours} hours';"
            f"UPDATE tenant SET erased_since = erased_since - interval '{hours} hours'"
        )
        tasks.erase()


def paid_with_traces(person: Any, tenant_id: str, operation_id: str) -> protocol.Claim:
    """An item that succeeded after a doubt, and that left something in many tables."""
    PostgresPayloads().put(tenant_id=tenant_id, payload_ref=f"orders/{operation_id}", body=BODY)
    enqueue(tenant_id, operation_id, payload_ref=f"orders/{operation_id}")
    claim = claim_one()
    protocol.begin(claim)
    protocol.note_error(claim, kind="ValueError", text=f"no account for {operation_id}")
    protocol.refer(claim, reference=f"re_{operation_id}")
    protocol.park(claim, outcome_code="timeout")
    reconcile_with(person, claim, "happened")  # which leaves a reason in the audit log
    return claim
