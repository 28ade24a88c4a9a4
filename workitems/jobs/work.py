"""The `Work` object that handlers receive. It tracks whether their claim still holds and their effect has begun."""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from enum import IntEnum
from functools import cached_property, partial
from typing import Any, Protocol

from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadHandler as BadHandler
from fencewatch.workitems.errors import FencewatchError, InputRefused, OwnershipLost, Terminal
from fencewatch.workitems.errors import InDoubt as InDoubt
from fencewatch.workitems.jobs import pauses, payloads
from fencewatch.workitems.jobs.api_call import ApiCall, BaseWork
from fencewatch.workitems.jobs.codes import is_code as is_code
from fencewatch.workitems.jobs.codes import kind_of as kind_of
from fencewatch.workitems.jobs.codes import refusal_of, secrets_in
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.payloads import NotUnderstood
from fencewatch.workitems.jobs.payloads.repeats import with_defaults
from fencewatch.workitems.jobs.references import References
from fencewatch.workitems.jobs.schedule import time_of
from fencewatch.workitems.jobs.stores import PayloadStore
from fencewatch.workitems.protocol import Claim, Verb, Write
from fencewatch.workitems.states import State, Target
from fencewatch.workitems.telemetry import traces

type Handler = Callable[[Work], str]

WHOLE_LEASE = 0.99  # a lease with this share left is as good as renewed


class SlotUse(IntEnum):
    """The value of `Work.slot`: how far a claimed item has come in an engine."""

    AWAITED = 0
    HELD = 1
    RETURNED = -1  # only its last write is outstanding


class PayloadRefused(FencewatchError):
    """The payload is invalid. The worker quarantines the item."""

    def __init__(self, fault: NotUnderstood) -> None:
        super().__init__(f"payload refused: {fault.reason}")
        self.fault = fault


class Observer(Protocol):
    """A follower of one claim, which the handler's attribute `observe` creates. Only tasks of django.tasks have one."""

    def raised(self, error: Exception) -> None:
        """Take note of the error that ends the attempt, before its outcome is written."""

    def ended(self) -> None:
        """Take note that the claim's outcome is written."""


class Work(BaseWork):
    """The context of a handler or reconciler for one claim. After `OwnershipLost`, stop at once and retry nothing."""

    _is_stamped = False  # `start` has written the stamp of the handler's first `begin`
    renewed_for = 0  # the worker renews the lease until this many seconds after the claim or the last heartbeat

    def __init__(
        self,
        claim: Claim,
        job: JobType,
        *,
        store: PayloadStore,
        using: str = "worker",
        send: Callable[[Write], State] | None = None,
    ) -> None:
        self.claim = claim
        self.job = job
        self.using = using
        self.run: Any = None  # the `Run` (runtime/run.py), while the item has a slot in an engine
        self.slot = SlotUse.AWAITED
        self.has_started = False
        self.has_begun = False
        self.is_lost = False
        self.error: Exception | None = None  # the exception that ended the attempt
        self.lost_at = ""  # the verb of the write that matched no row, if any
        self.unwritten: Write | None = None  # an outcome that may not have reached the database
        self.has_reported = False  # the claim is lost, and its late outcome has been reported
        self.refused_by_target = False  # the target has seen a higher fence
        self.span: Any = None  # the OpenTelemetry span (traces.py)
        # The end of the idempotency key's window, on this host's monotonic clock.
        self.act_before: float | None = None
        self._store = store
        self._deadline = claim.deadline
        self._moved_at = claim.deadline - claim.lease_seconds
        self._mark = self._first_mark = 0
        self.send = send or partial(protocol.write, using=using)
        self._payload: Mapping[str, Any] | NotUnderstood | None = None
        self.call = ApiCall()
        self.observer: Observer | None = None

    def __repr__(self) -> str:
        return f"<Work {self.claim!r}>"

    def _call_api(self, way: str, /, *arguments: Any, **options: Any) -> Any:
        self.call.is_asked = True
        return getattr(self.api, way)(self, *arguments, **options)

    @cached_property
    def noted(self) -> References:
        """Return the reader and writer of the provider's ids for this item's effects."""
        return References(self.claim)

    @property
    def key(self) -> str:
        """Return the `key` that this job was enqueued with. Keys are per job type, so a follow-up job may reuse it."""
        name, slash, key = self.claim.operation_id.partition("/")
        # The id of a renamed job keeps an earlier name, which the code may no longer list. The payload's reference has
        # the name under which the item was enqueued. In a drill, `claim.job_type` is a copy.
        names = [*self.job.names, self.job.renamed_to or self.job.name]
        references = (self.claim.payload_ref, self.claim.payload_ref.rpartition("#")[0])
        is_ours = name in names or any(f"{one}/{key}" in references for one in names)
        return key if slash and is_ours else self.claim.operation_id

    @property
    def scheduled_at(self) -> datetime | None:
        """Return the scheduled time of a periodic job's item, in the job's time zone. None: its key is no such time."""
        return time_of(self.key, self.job.schedule)

    @property
    def api(self) -> Any:
        """Return the `Api` object of the provider that this job calls. Raise BadHandler if the job declares none."""
        if self.job.api is None:
            raise BadHandler("this job names no API; write @job(api=...) to call one with a key.")
        return self.job.api

    @property
    def payload(self) -> Mapping[str, Any]:
        """Return the parsed payload, verified against its hash and its version's schema, with a job's defaults.

        Raises: PayloadRefused, which makes the worker quarantine the item. Do not catch it.
        """
        if type(self._payload) is dict:
            return self._payload
        if self._payload is None:
            body = self.claim.payload
            if body is None:
                body = self._store.get(tenant_id=self.claim.tenant_id, payload_ref=self.claim.payload_ref)
            self._payload = payloads.check(body=body, payload_hash=self.claim.payload_hash, schemas=self.job.schema)
            if self.job.defaults and not isinstance(self._payload, NotUnderstood):
                self._payload = with_defaults(self._payload, self.job.defaults)
        if isinstance(self._payload, NotUnderstood):
            raise PayloadRefused(self._payload)
        return self._payload

    def secrets(self) -> Iterator[str]:
        """Yield the strings to mask in logs: the item's identifiers and references, payload values and undeclared keys.

        Raises: PayloadRefused, and the payload store's errors.
        """
        yield from (self.tenant_id, self.operation_id, self.claim.payload_ref, self.identity_key)
        yield from self.noted.known
        yield from secrets_in(self.payload, self.job.schema)

    def refusal(self, refused: InputRefused) -> NotUnderstood:
        """Convert a handler's InputRefused into a quarantine reason, masking anything that could be payload data."""
        return refusal_of(refused, self._payload if isinstance(self._payload, dict) else {}, self.job.schema)

    def start(self) -> None:
        """Mark the handler as started. The worker calls this just before the handler.

        If the handler could act without calling `begin`, the start is also recorded in the database: at target D, and
        for an API job whose code may call the provider without `work`. Raises: OwnershipLost; Paused.
        """
        self._still_mine()
        if observe := getattr(self.job.handler, "observe", None):
            self.observer = observe(self)
        if self.job.target == Target.D and self._may_start_by_stamp():
            stamp = self.next_stamp()
            self.has_begun = False  # if the write fails, the handler has not run
            self._own(stamp)
            self.has_begun = self._is_stamped = True
        elif self.job.target == Target.D:
            self._beat(Write(Verb.HEARTBEAT, self.claim, progress=1))
            self._first_mark = 1
        elif self.job.target == Target.C and self.call.found is None:
            pauses.check(self.claim, self.call)
            if not self.job.reach.is_only_work:
                self.has_begun = self.call.is_unseen = True
                self._own(Write(Verb.BEGIN, self.claim, is_unseen=True))
        self.has_started = True

    def _may_start_by_stamp(self) -> bool:
        """Return whether one write can serve as start and `begin`. Unlike a heartbeat, it does not renew the lease."""
        handler = self.job.handler
        is_whole = self.seconds_left() >= WHOLE_LEASE * self.claim.lease_seconds
        return is_whole and getattr(handler, "begins_at_once", None) is handler

    def begin(self) -> None:
        """Record in the database that an external effect may start now. Call this just before sending the request.

        Raises: OwnershipLost, after which you must not act. BadHandler in three cases: the target is A or E; this is a
        second call at target D; or the target is C and the provider may have forgotten the idempotency key.
        """
        if self._is_stamped:
            self._is_stamped = False
            self._still_mine()
        else:
            self._own(self.next_stamp())

    def next_stamp(self) -> Write:
        """Do all that `begin` does except the database write, and return that write for the caller to send."""
        self.check_begin()
        # Set before the write: if its response is lost, the stamp may exist, and the outcome is in doubt.
        self.has_begun = True
        self.call.stamps += 1
        if self.call.is_returned:  # this stamp covers the code after the API call
            self.call.is_unseen = bool(self.job.reach.clients)
        elif self.call.is_unseen:  # from here on the job uses our key, unless the analysis says otherwise
            reach = self.job.reach
            self.call.is_unseen = reach.has_client_before_call if self.call.is_made else not reach.names_key
        return Write(Verb.BEGIN, self.claim, is_unseen=self.call.is_unseen or not self.call.takes_key)

    def check_begin(self) -> None:
        """Raise the error that `begin` would raise if this claim may not start an effect now. Write nothing."""
        target = self.job.target
        if target == Target.A:
            raise BadHandler(
                "a type A handler has no outside effect to begin; write in this transaction, or change the target."
            )
        if target == Target.E:
            raise BadHandler("a type E handler has no effect to stamp; if a repeat matters, change the target.")
        if self.has_begun and target == Target.D:
            raise BadHandler("a type D handler makes one call per claim; a second one is an operator's decision.")
        if self.act_before is not None and time.monotonic() >= self.act_before:
            raise BadHandler("the key's window has passed since the lookup; the next claim reconciles again.")
        self._still_mine()

    def heartbeat(self, progress: int) -> bool:
        """Report progress and extend the lease. `progress` starts at 1 and must increase.

        If it has not increased, extend nothing and return False, so that a stuck loop loses its lease.

        Raises: OwnershipLost. BadHandler at target A, where the row lock prevents a takeover.
        """
        write = self.next_heartbeat(progress)
        if write is None:
            return False
        self._beat(write)
        return True

    def next_heartbeat(self, progress: int) -> Write | None:
        """Check and build the database write for `heartbeat`. Return it unsent, or None if `progress` has not risen."""
        if self.job.target == Target.A:
            raise BadHandler("a type A handler sends no heartbeat: its row lock prevents a takeover until it commits.")
        self._still_mine()
        mark = progress + self._first_mark
        return Write(Verb.HEARTBEAT, self.claim, progress=mark) if mark > self._mark else None

    def extended(self, heartbeat: Write, *, since: float) -> None:
        """Update the local lease deadline after a successful heartbeat that was sent at the monotonic time `since`."""
        self._deadline, self._mark = since + self.claim.lease_seconds, heartbeat.progress
        self._moved_at = since

    def lasts_until(self, deadline: float) -> None:
        """Move the local lease deadline to the monotonic time `deadline`, after the worker has extended the lease."""
        self._deadline = max(self._deadline, deadline)

    def _beat(self, heartbeat: Write) -> None:
        before = time.monotonic()
        self._own(heartbeat)
        self.extended(heartbeat, since=before)

    def _own(self, write: Write) -> None:
        try:
            self.send(write)
        except OwnershipLost:
            self.lose(write.verb)
            raise
        if self.is_lost:  # the worker abandoned the claim during the write
            raise OwnershipLost

    def lose(self, tried: str) -> None:
        """Mark the claim as lost, because the database rejected the write named by `tried`, such as `heartbeat`."""
        self.is_lost = True
        self.lost_at = tried

    @contextmanager
    def effect(self) -> Iterator[None]:
        """Call `begin`, then run the block, which performs the external effect.

        Terminal (a confirmed failure), InputRefused (an invalid payload) and OwnershipLost (the target rejected the
        fence) propagate unchanged. Any other exception leaves the outcome in doubt, and is raised as InDoubt.
        """
        self.begin()
        try:
            with traces.effect(self):
                yield
        except Exception as error:
            meant = meaning_of(error, self)
            if meant is error:
                raise
            raise meant from error

    def refer_to(self, reference: str) -> None:
        """Record the provider's id for the effect, such as `re_3PqX`. Call this as soon as the provider has responded.

        The reference is committed at once, even if the claim is lost. The dashboard shows only its digest until a user
        reveals it. A reference has 1 to 200 printable characters; an item has at most ten, and none at target A. A
        failure is only logged, because an exception after `begin` would put a successful effect in doubt.
        """
        with self.noted.only_logged():
            self.send(self.noted.write(reference))

    @property
    def references(self) -> tuple[str, ...]:
        """Return the provider's ids for this item's effects, from all its claims, newest first.

        A reconciler can look them up. An empty result proves nothing: a worker may have died before recording one.
        """
        return self.noted.read(using=self.using)

    def moves_on(self) -> None:
        """Restart the local lease timer without a heartbeat. Only for target A, whose row lock prevents a takeover."""
        self._deadline = time.monotonic() + self.claim.lease_seconds

    def seconds_left(self) -> float:
        """Return the seconds until the job is stopped: the rest of its lease, with the renewals still to come."""
        return max(self._deadline, self._moved_at + self.renewed_for) - time.monotonic()

    def lease_left(self) -> float:
        """Return the seconds until the lease expires, by this host's monotonic clock. It never overestimates."""
        return self._deadline - time.monotonic()

    def _still_mine(self) -> None:
        if self.is_lost or self._deadline <= time.monotonic():
            self.is_lost = True
            raise OwnershipLost
        if not self.job.is_async and self.job.target != Target.A and connections[self.using].in_atomic_block:
            raise BadHandler(
                "an outside effect inside a database transaction: its stamp would not be durable; end it first."
            )


def meaning_of(error: Exception, work: Work) -> Exception:
    """Convert an `error` raised during a handler's external effect to InDoubt, unless it already states an outcome."""
    if isinstance(error, OwnershipLost):
        work.refused_by_target = not work.is_lost
        work.is_lost = True
    if isinstance(error, Terminal | InDoubt | InputRefused | OwnershipLost):
        return error
    return InDoubt(kind_of(error))
