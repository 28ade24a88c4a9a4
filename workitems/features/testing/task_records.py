"""The stand-in queue's records of tasks: what features/task_backend/records.sql does in production."""

from datetime import UTC, datetime
from typing import Any

from fencewatch.workitems.features.testing import table
from fencewatch.workitems.features.testing.item import KIND, Item, clock
from fencewatch.workitems.states import State

_ATTEMPTS = "task attempts"


def find(digest: bytes, tenant: str | None) -> dict[str, Any] | None:
    """Return the record of the task with this digest, or None. With `tenant`, it must be that tenant's."""
    items = (Item.from_record(stored) for stored in table.records(KIND))
    found = (item for item in items if item.op_digest == digest and tenant in (None, item.tenant_id))
    return next((record(item) | {"body": item.body} for item in found), None)


def record(item: Item) -> dict[str, Any]:
    """Describe an item and its attempts."""
    attempts = table.get(_key(item)) or []
    asked_for = datetime.fromisoformat(item.at).timestamp() if item.at else 0
    due = item.available_at if item.state == State.QUEUED else asked_for
    return {
        "job_type": item.job_type,
        "state": item.state,
        "outcome_code": item.outcome_code,
        "priority": item.priority,
        "run_after": _text(due) if due > item.enqueued_at else None,
        "attempts": attempts,
        "enqueued_at": _text(item.enqueued_at),
        "updated_at": attempts[-1]["ended_at"] if attempts else _text(item.enqueued_at),
    }


def start(work: Any) -> dict[str, Any]:
    """Record that a claim starts its task, and describe the item."""
    now = _text(clock())
    attempt = {"worker": work.claim.worker, "started_at": now, "ended_at": now, "returned": None, "error_class": None}
    if not table.add(_key(work.item), [attempt]):
        table.replace(_key(work.item), [*table.get(_key(work.item)), attempt])
    return record(work.item)


def end(work: Any, **columns: str | None) -> None:
    """Store what a claim's task has returned or raised."""
    *earlier, last = table.get(_key(work.item))
    table.replace(_key(work.item), [*earlier, last | columns | {"ended_at": _text(clock())}])


def _key(item: Item) -> table.Key:
    return _ATTEMPTS, item.tenant_id, item.operation_id


def _text(timestamp: float) -> str:
    return datetime.fromtimestamp(timestamp, UTC).isoformat()
