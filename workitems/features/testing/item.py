"""The work items and payloads of the stand-in queue."""

import hashlib
from dataclasses import asdict, dataclass, field
from datetime import datetime
from typing import Any, Self
from uuid import UUID

from django.utils import timezone

from fencewatch.workitems.errors import BadItem
from fencewatch.workitems.features.testing import table
from fencewatch.workitems.identifiers import uuid_key
from fencewatch.workitems.jobs.payloads.storage import OTHER_BYTES, checked, digest_of
from fencewatch.workitems.states import State

KIND = "item"
_NAMESPACE = UUID(int=0)


def clock() -> float:
    """Return the time as a POSIX timestamp, by Django's clock, which a test may have frozen."""
    return timezone.now().timestamp()


class Payloads:
    """The payload store of the stand-in queue, for `fencewatch.enqueue`. Tests never reach a project's bucket."""

    def put(self, *, tenant_id: str, payload_ref: str, body: bytes) -> bytes:
        """Store a body inside the caller's transaction, and return its SHA-256. See PayloadStore."""
        digest, key = checked(tenant_id, payload_ref, body), ("payload", tenant_id, payload_ref)
        if not table.add(key, body.hex()) and table.get(key) != body.hex():
            raise BadItem(OTHER_BYTES)
        return digest

    def get(self, *, tenant_id: str, payload_ref: str) -> bytes | None:
        """Return the stored bytes, or None."""
        found = table.get(("payload", tenant_id, payload_ref))
        return None if found is None else bytes.fromhex(found)

    def exists(self, *, tenant_id: str, payload_ref: str) -> bool:
        """Return whether the tenant has a payload under this reference."""
        return self.get(tenant_id=tenant_id, payload_ref=payload_ref) is not None


@dataclass(kw_only=True)
class Item:
    """The columns of `work_item` that decide what happens to one item next. Times are POSIX timestamps."""

    tenant_id: str
    operation_id: str
    job_type: str
    payload_hash: str  # in hexadecimal
    payload_ref: str
    payload: str | None = None  # None: it is in the payload store
    at: str | None = None  # the `at` of the enqueue, in ISO 8601
    priority: int = 0
    enqueued_at: float = field(default_factory=clock)
    available_at: float = 0  # for a claimed item, the end of its lease
    state: str = State.QUEUED
    outcome_code: str | None = None
    attempts: int = 0
    unspent_attempts: int = 0
    effect_attempt: int | None = None  # the last attempt that called `begin`
    proceed_attempt: int | None = None  # the last attempt that went on after its API call
    effect_system: str = ""
    first_effect_at: float | None = None
    pending_since: float | None = None
    references: list[str] = field(default_factory=list)  # newest first
    call: str | None = None  # how to look up the newest of them
    errors: list[list[str]] = field(default_factory=list)  # the kind and the text of each

    @classmethod
    def with_body(cls, body: bytes, *, tenant_id: str, operation_id: str, job_type: str) -> Self:
        """Build an item that holds its own JSON payload. Raise BadItem if that is too large."""
        ids = {"tenant_id": tenant_id, "operation_id": operation_id, "job_type": job_type, "payload_ref": operation_id}
        return cls.from_record({**ids, "payload_hash": digest_of(body).hex(), "payload": body.decode()})

    @classmethod
    def from_record(cls, record: dict[str, Any]) -> Self:
        """Build an item from its record in the table."""
        return cls(**record)

    @property
    def body(self) -> bytes | None:
        """Return the payload's bytes, or None if none were stored."""
        if self.payload is not None:
            return self.payload.encode()
        return Payloads().get(tenant_id=self.tenant_id, payload_ref=self.payload_ref)

    @property
    def scheduled_for(self) -> datetime | None:
        """Return the `at` that this item was enqueued with."""
        return datetime.fromisoformat(self.at) if self.at else None

    @property
    def idempotency_key(self) -> str:
        """Return the key for the provider, which is the same in every run of the tests."""
        return uuid_key(_NAMESPACE, tenant_id=self.tenant_id, operation_id=self.operation_id)

    @property
    def op_digest(self) -> bytes:
        """Return the digest that names this item in logs."""
        return hashlib.sha256(self.idempotency_key.encode()).digest()

    @property
    def is_waiting(self) -> bool:
        """Return whether a worker would run this item, now or later."""
        return self.state in (State.QUEUED, State.CLAIMED)

    def add(self) -> bool:
        """Insert this item unless its tenant has the operation already, and return whether it was inserted."""
        return table.add((KIND, self.tenant_id, self.operation_id), asdict(self))

    def save(self) -> None:
        """Write this item's changes to the table."""
        table.replace((KIND, self.tenant_id, self.operation_id), asdict(self))
