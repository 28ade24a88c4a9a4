"""The stand-in queue's side for workers: one claim, and what protocol/protocol.sql would do with its writes."""

import math
import re
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from datetime import UTC, datetime
from typing import Any, Self

from django.db import connections

from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.features.testing.item import Item, clock
from fencewatch.workitems.features.testing.provider import require_script
from fencewatch.workitems.features.testing.queue import queue
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Claim, Verb, Write
from fencewatch.workitems.protocol.lease import FOREIGN
from fencewatch.workitems.protocol.writes import ENDS_IN
from fencewatch.workitems.states import PENDING, RETRY, State, Target

ALIAS = "fencewatch stand-in"
_FUNCTION = re.compile(r"fencewatch\.(\w+)\(")


class InlineWork(Work):
    """The `Work` of a job in a test. It claims `item`, and its writes change that object. Its lease never ends."""

    def __init__(self, item: Item, job: JobType) -> None:
        item.attempts += 1
        item.state, item.outcome_code, item.available_at = State.CLAIMED, None, clock() + job.lease
        self.item = item
        self._stamp_before = (item.effect_attempt, item.effect_system, item.first_effect_at)
        super().__init__(_claim_of(item, job), job, store=queue.payloads, using=ALIAS, send=self._apply)

    @property
    def api(self) -> Any:
        """Return the job's `Api`, if a script stands between it and the network."""
        require_script(super().api)
        return super().api

    @property
    def references(self) -> tuple[str, ...]:
        """Return the provider's ids for this item's effects, newest first."""
        self.noted.known.update(self.item.references)
        return tuple(self.item.references)

    def seconds_left(self) -> float:
        """Return the whole lease, so that a breakpoint does not end the claim."""
        return self.claim.lease_seconds

    def _still_mine(self) -> None:
        if self.is_lost:
            raise OwnershipLost

    def _apply(self, write: Write) -> State:
        item = self.item
        if item.state != State.CLAIMED and write.verb != Verb.REFER:  # a webhook has finished it
            raise OwnershipLost
        match write.verb:
            case Verb.BEGIN:
                item.effect_attempt, item.first_effect_at = item.attempts, item.first_effect_at or clock()
                item.effect_system = FOREIGN if write.is_unseen else self.claim.system
            case Verb.WITHDRAW:
                item.effect_attempt, item.effect_system, item.first_effect_at = self._stamp_before
            case Verb.REFER:
                self._refer(write)
            case Verb.PROCEED:
                if write.if_webhook and not self._has_kept_success():
                    raise OwnershipLost
                self._refer(write)
                item.proceed_attempt = item.attempts
            case Verb.DEFER:
                item.state, item.outcome_code = State.QUEUED, write.outcome_code
                item.pending_since = item.pending_since or (clock() if write.outcome_code == PENDING else None)
                item.unspent_attempts += 1
                item.available_at = clock() + min(write.seconds, 3600)
            case Verb.RELEASE:
                self._release(write)
            case Verb.RETRY:
                self._retry()
            case verb if verb in ENDS_IN:
                item.state, item.outcome_code = ENDS_IN[verb], write.outcome_code
        return State(item.state)

    def _refer(self, write: Write) -> None:
        if write.reference and write.reference not in self.item.references:
            self.item.references.insert(0, write.reference)
            self.item.call = write.call or self.item.call

    def _has_kept_success(self) -> bool:
        # The work of `make_work` has no database.
        kept = queue.kept_result(self.item) if self.item.op_digest in queue.running else None
        return kept is not None and kept[0] == State.SUCCEEDED

    def _release(self, write: Write) -> None:
        item = self.item
        if item.effect_attempt == item.attempts:
            raise OwnershipLost
        item.unspent_attempts += write.waiting or write.away is not None
        spent = item.attempts - item.unspent_attempts
        if spent < self.job.max_attempts:
            item.state, item.outcome_code = State.QUEUED, write.away and f"away:{write.away}"
            item.available_at = clock() + min(3600, self.job.backoff * 2 ** min(spent - 1, 12))
        else:
            item.state = State.UNKNOWN if item.effect_attempt else State.FAILED_TERMINAL
            item.outcome_code = "attempts_used_up"

    def _retry(self) -> None:
        item, job = self.item, self.job
        spent = item.attempts - item.unspent_attempts
        if spent >= job.max_attempts or job.target not in (Target.B, Target.C):
            item.state, item.outcome_code = State.UNKNOWN, "attempts_used_up"
            return
        item.state, item.outcome_code = State.QUEUED, RETRY
        item.available_at = clock() + min(3600, job.backoff * 2 ** min(spent - 1, 12))
        if spent + 1 == job.max_attempts and item.first_effect_at is not None:
            item.available_at = max(item.available_at, item.first_effect_at + spent * job.lease)


def sweep(item: Item, job: JobType) -> bool:
    """End an item whose claim was left to expire with no attempt to spare, as the keeper does. Return whether it did."""
    if item.state != State.CLAIMED or item.attempts - item.unspent_attempts < job.max_attempts:
        return False
    item.state, item.outcome_code = (
        (State.UNKNOWN, None) if item.effect_attempt else (State.FAILED_TERMINAL, "never_begun")
    )
    return True


def _claim_of(item: Item, job: JobType) -> Claim:
    first_effect_at = None if item.first_effect_at is None else datetime.fromtimestamp(item.first_effect_at, UTC)
    return Claim(
        tenant_id=item.tenant_id,
        operation_id=item.operation_id,
        job_type=item.job_type,
        target=job.target,
        fence=(1 << 32) + item.attempts,
        worker="test",
        attempts=item.attempts,
        max_attempts=job.max_attempts + item.unspent_attempts,
        payload_ref=item.payload_ref,
        payload_hash=bytes.fromhex(item.payload_hash),
        lease_seconds=job.lease,
        must_reconcile=item.effect_attempt is not None,
        cleared=False,
        op_digest=item.op_digest,
        first_effect_at=first_effect_at,
        window_from=first_effect_at,
        system=job.row["system"],
        effect_system=item.effect_system,
        payload=item.body,
        deadline=math.inf,
        idempotency_key=item.idempotency_key,
        pending_seconds=None if item.pending_since is None else clock() - item.pending_since,
    )


class _Connection:
    """The worker's database connection, and its own cursor. It answers the few queries that bypass `Work.send`."""

    connection = None
    in_atomic_block = False
    rowcount = 1

    def __init__(self, item: Item) -> None:
        self._item = item
        self._rows: list[tuple[Any, ...]] = []

    def cursor(self) -> Self:
        return self

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None: ...

    def close(self) -> None: ...

    def fetchall(self) -> list[tuple[Any, ...]]:
        return self._rows

    def execute(self, statement: str, parameters: Any) -> None:
        if isinstance(parameters, Mapping) and "moment" in parameters:  # `seconds_since` in jobs/jobs.sql
            self._rows = [(clock() - parameters["moment"].timestamp(),)]
            return
        self._rows = [(True,)]
        match _FUNCTION.findall(statement):
            case ["note"] | ["note_rejected"] | ["note_late_answer"] | ["pause_job_type"]:
                pass
            case ["note_error"]:
                self._item.errors.append(list(parameters[4:6]))
            case ["call_of"]:
                self._rows = [(self._item.call,)]
            case ["was_redriven"] | ["known_effects"]:
                self._rows = []
            case ["apply_early_webhook"]:
                queue.apply_kept_webhooks(self._item, ends_queued=True)
            case _:
                raise AssertionError(f"The queue of the tests cannot run this statement of a worker: {statement}")


def connected(work: InlineWork) -> AbstractContextManager[None]:
    """Within the block, answer the queries that the worker's code sends about this claim."""
    return as_workers(_Connection(work.item))


@contextmanager
def as_workers(connection: Any) -> Iterator[None]:
    """Within the block, make `work.using` name this connection."""
    before: Any = getattr(connections._connections, ALIAS, None)  # type: ignore[attr-defined]
    connections[ALIAS] = connection
    try:
        yield
    finally:
        connections[ALIAS] = before
