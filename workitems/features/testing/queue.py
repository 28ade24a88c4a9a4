"""The stand-in queue's side for producers: what submit.sql, cancellation.sql and webhooks.sql do."""

from collections.abc import Mapping, Sequence
from dataclasses import astuple
from datetime import datetime
from typing import Any

from django.test.utils import TestContextDecorator

from fencewatch.workitems.errors import TenantNeeded, UnknownTenant
from fencewatch.workitems.features.project.upgrade import TEST_TENANT
from fencewatch.workitems.features.testing import table, task_records
from fencewatch.workitems.features.testing.item import KIND, Item, Payloads
from fencewatch.workitems.identifiers import check_tenant_id
from fencewatch.workitems.jobs.payloads.repeats import spellings
from fencewatch.workitems.jobs.producer import Call
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.protocol import Answer, Enqueued, NewItem
from fencewatch.workitems.states import CANCELLED, RETRY, State, Target

_WEBHOOK = "webhook"

type _Settled = tuple[str, str | None, str | None]  # the outcome, the reason for a refusal, and the item's state


class Queue:
    """The queue that `stand_in.current()` returns while a project's tests run."""

    def __init__(self) -> None:
        self.payloads = Payloads()
        self.tasks = task_records
        self.tenants: Sequence[str] | None = None  # None: every tenant that a test names exists
        self.running: dict[bytes, Item] = {}  # by digest; the table has their changes only once their claims end

    def tenant_of(self, named: str | None) -> str:
        """Return the named tenant, or else the only one. Raises: UnknownTenant; TenantNeeded."""
        if named is None:
            if self.tenants is not None and len(self.tenants) != 1:
                raise TenantNeeded
            return self.tenants[0] if self.tenants else TEST_TENANT
        check_tenant_id(named)
        if self.tenants is not None and named not in self.tenants:
            raise UnknownTenant
        return named

    def submit(self, calls: Sequence[Call], tenant: str | None) -> list[Enqueued]:
        """Enqueue jobs inside the caller's transaction. See `producer.submit`."""
        tenant = self.tenant_of(tenant)
        items = [
            Item.with_body(call.body, tenant_id=tenant, operation_id=call.operation_id, job_type=call.job_type)
            for call in calls
        ]
        return [self._add(item, call.at, call.priority, call.defaults) for item, call in zip(items, calls, strict=True)]

    def enqueue_many(self, new: Sequence[NewItem]) -> list[tuple[Any, ...]]:
        """Enqueue operations whose payloads are in the store, and return the rows of the SQL function of this name."""
        items = [
            Item(
                tenant_id=self.tenant_of(one.tenant_id),
                operation_id=one.operation_id,
                job_type=one.job_type,
                payload_hash=one.payload_hash.hex(),
                payload_ref=one.payload_ref,
            )
            for one in new
        ]
        return [
            astuple(self._add(item, one.available_at, one.priority, {})) for item, one in zip(items, new, strict=True)
        ]

    def _add(self, new: Item, at: datetime | None, priority: int | None, defaults: Mapping[str, str]) -> Enqueued:
        if priority is None:
            job = job_types().get(new.job_type)
            priority = job.priority if job else 0
        new.priority = priority
        if at is not None:
            new.at, new.available_at = at.isoformat(), at.timestamp()
        item, outcome = new, Answer.ENQUEUED
        if not new.add():
            item = self.find(new.tenant_id, new.operation_id) or new
            hashes = [one.hex() for one in spellings(new.body or b"", defaults)] if defaults else [new.payload_hash]
            is_same = item.job_type == new.job_type and item.payload_hash in hashes
            outcome = Answer.REPLAY if is_same else Answer.CONFLICT
        return Enqueued(
            outcome=outcome, state=State(item.state), outcome_code=item.outcome_code, op_digest=item.op_digest
        )

    def find(self, tenant: str | None, operation_id: str) -> Item | None:
        """Return a tenant's item by its operation id, or None."""
        record = table.get((KIND, self.tenant_of(tenant), operation_id))
        return None if record is None else Item.from_record(record)

    def items(self) -> list[Item]:
        """Return the items of all tenants, oldest first."""
        return [Item.from_record(record) for record in table.records(KIND)]

    def clear(self) -> None:
        """Remove all items."""
        table.clear()

    def cancel(self, tenant: str | None, job_type: str, key: str) -> tuple[str, str | None]:
        """Cancel an item inside the caller's transaction, and return the outcome and its state. See `Job.cancel`."""
        item = self.find(tenant, f"{job_type}/{key}")
        if item is None or item.job_type != job_type:
            return "no_such_item", None
        item = self.running.get(item.op_digest, item)
        if (item.state, item.outcome_code) == (State.FAILED_TERMINAL, CANCELLED):
            return "replay", item.state
        if refusal := _cancel_refusal(item):
            return refusal, item.state
        item.state, item.outcome_code = State.FAILED_TERMINAL, CANCELLED
        item.save()
        return "applied", item.state

    def settle(
        self, tenant: str | None, job_type: str, key: str | None, reference: str | None, state: str, code: str
    ) -> _Settled:
        """Apply a webhook to the item that its key, its reference or both name. See `Job.settle`."""
        tenant = self.tenant_of(tenant)
        items = [self.running.get(item.op_digest, item) for item in self.items()]
        items = [item for item in items if (item.tenant_id, item.job_type) == (tenant, job_type)]
        by_key = [item for item in items if key in (item.operation_id.partition("/")[2], item.idempotency_key)]
        found = [item for item in items if item in by_key or reference in item.references]
        if key is None and not found:
            _keep((_WEBHOOK, tenant, f"{job_type}/{reference}"), state, code)
            return "kept", None, None
        if key is not None and not by_key:
            return "refused", "no_such_item", None
        item = found[0]
        if len(found) > 1 or (reference and item.references and reference not in item.references):
            return "refused", "ambiguous", None
        settled = self._end(item, state, code)
        if settled[0] != "refused":
            item.references = item.references or ([reference] if reference else [])
            item.save()
        return settled

    def _end(self, item: Item, state: str, code: str) -> _Settled:
        if item.state == state:
            return "replay", None, state
        is_unfinished = item.outcome_code == RETRY and item.proceed_attempt == item.attempts
        if _is_past_stopping(item) or (is_unfinished and state == State.SUCCEEDED):
            _keep((_WEBHOOK, item.tenant_id, item.op_digest.hex()), state, code)
            return "kept", None, item.state
        if item.state != State.UNKNOWN and not (item.is_waiting and item.effect_attempt):
            is_over = item.state in (State.SUCCEEDED, State.FAILED_TERMINAL)
            return "refused", "contradicts" if is_over else "not_sent", item.state
        item.state, item.outcome_code = state, code
        return "applied", None, state

    def kept_result(self, item: Item) -> tuple[str, str] | None:
        """Return the state and outcome code that an item's kept webhooks report, if it has some and they agree."""
        names = [item.op_digest.hex(), *(f"{item.job_type}/{one}" for one in item.references)]
        states = dict(filter(None, (table.get((_WEBHOOK, item.tenant_id, name)) for name in names)))
        return states.popitem() if len(states) == 1 and None not in states else None

    def apply_kept_webhooks(self, item: Item, *, ends_queued: bool = False) -> None:
        """Finish a queued or unknown `item` from its kept webhooks, as the SQL function of this name does."""
        kept = self.kept_result(item) if item.state in (State.QUEUED, State.UNKNOWN) else None
        if kept and (item.state == State.UNKNOWN or ends_queued or kept[0] == State.FAILED_TERMINAL):
            self._end(item, *kept)


def _keep(name: table.Key, state: str, code: str) -> None:
    if not table.add(name, [state, code]) and table.get(name)[0] != state:
        table.replace(name, [None, None])  # webhooks that contradict each other settle nothing


def _cancel_refusal(item: Item) -> str | None:
    if item.state in (State.CLAIMED, State.SUCCEEDED, State.FAILED_TERMINAL) or item.effect_attempt:
        return "too_late"
    job = job_types().get(item.job_type)
    ran_unstamped = job and job.target == Target.E and item.attempts > (item.state == State.QUARANTINED)
    return "in_doubt" if item.state == State.UNKNOWN or ran_unstamped else None


def _is_past_stopping(item: Item) -> bool:
    job = job_types().get(item.job_type)
    last_fenced = item.proceed_attempt if job and job.api else item.effect_attempt
    return item.state == State.CLAIMED and last_fenced == item.attempts


queue = Queue()


class _OnlyTenants(TestContextDecorator):
    def __init__(self, tenants: Sequence[str]) -> None:
        super().__init__()
        self._tenants = tenants

    def enable(self) -> None:
        self._before, queue.tenants = queue.tenants, self._tenants

    def disable(self) -> None:
        queue.tenants = self._before


def only_tenants(*tenants: str) -> TestContextDecorator:
    """Make these the only tenants in a block, a test or a `TestCase`, so that `enqueue` is as strict as in production.

    Another tenant raises UnknownTenant. If there are several, an enqueue without a tenant raises TenantNeeded.
    """
    for tenant in tenants:
        check_tenant_id(tenant)
    return _OnlyTenants(tuple(dict.fromkeys(tenants)))
