"""Work: what a handler gets for one claim. It knows whether the claim still holds, and whether it has begun."""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any

from django.db import connections

from fencewatch.compat.names import restore
from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadHandler as BadHandler
from fencewatch.workitems.errors import FencewatchError, InputRefused, OwnershipLost, Terminal
from fencewatch.workitems.errors import InDoubt as InDoubt
from fencewatch.workitems.identifiers import identity_key
from fencewatch.workitems.jobs import pauses, payloads
from fencewatch.workitems.jobs.api_call import ApiCall, Calls
from fencewatch.workitems.jobs.codes import is_code as is_code
from fencewatch.workitems.jobs.codes import kind_of as kind_of
from fencewatch.workitems.jobs.codes import refusal_of, secrets_in
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.payloads import NotUnderstood
from fencewatch.workitems.jobs.references import References
from fencewatch.workitems.jobs.stores import PayloadStore
from fencewatch.workitems.protocol import Claim, Verb, Write
from fencewatch.workitems.states import State, Target
from fencewatch.workitems.telemetry import traces

type Handler = Callable[[Work], str]


class PayloadRefused(FencewatchError):
    """The payload was not understood. The worker quarantines the item."""

    def __init__(self, fault: NotUnderstood) -> None:
        super().__init__(f"payload refused: {fault.reason}")
        self.fault = fault


class Work(Calls):
    """One claim, as its handler and its reconciler see it.

    After `OwnershipLost`, stop at once and repeat nothing.
    """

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
        self.slot = 0  # number of the run in its worker; zero: it has not started there
        self.has_started = False  # the handler has started
        self.has_begun = False
        self.is_lost = False
        self.lost_at = ""  # the verb whose write found no row, if any
        self.unwritten: Write | None = None  # an outcome that may not have reached the database
        self.has_reported = False  # the claim is over, and its late outcome is sent
        self.refused_by_target = False  # the target has seen a higher fence
        self.span: Any = None  # of OpenTelemetry (traces.py)
        # When the provider may forget the key that was looked up, on this host's monotonic clock.
        self.act_before: float | None = None
        self._store = store
        self._deadline = claim.deadline
        self._mark = self._first_mark = 0
        self.send = send or partial(protocol.write, using=using)
        self._payload: Mapping[str, Any] | NotUnderstood | None = None
        self.noted = References(claim)
        self.call = ApiCall()

    def __repr__(self) -> str:
        return f"<Work {self.claim!r}>"

    @property
    def tenant_id(self) -> str:
        """The raw tenant id. It is for the target, never for a log."""
        return self.claim.tenant_id

    @property
    def operation_id(self) -> str:
        """The raw operation id. It is for the target, never for a log."""
        return self.claim.operation_id

    @property
    def fence(self) -> int:
        """The number that each write at the target has to carry."""
        return self.claim.fence

    @property
    def identity_key(self) -> str:
        """The idempotency key: a UUID, or 64 hexadecimal digits in an upgraded installation. No attempt has another."""
        return self.claim.idempotency_key or identity_key(tenant_id=self.tenant_id, operation_id=self.operation_id)

    @property
    def key(self) -> str:
        """The key of this job, as `enqueue` got it. Jobs that follow from this one can use it too, each as its own."""
        return self.claim.operation_id.removeprefix(f"{self.job.name}/")

    def _call_api(self, way: str, /, *arguments: Any, **options: Any) -> Any:
        self.call.is_asked = True
        return getattr(self.api, way)(self, *arguments, **options)

    @property
    def api(self) -> Any:
        """The API that the job names. Raises: BadHandler."""
        if self.job.api is None:
            raise BadHandler("this job names no API; write @job(api=...) to call one with a key.")
        return self.job.api

    @property
    def payload(self) -> Mapping[str, Any]:
        """The parsed payload: exactly the enqueued bytes, of a known version, and valid by its schema.

        Raises: PayloadRefused, after which the worker quarantines the item. Do not catch it.
        """
        if self._payload is None:
            body = self.claim.payload
            if body is None:
                body = self._store.get(tenant_id=self.claim.tenant_id, payload_ref=self.claim.payload_ref)
            self._payload = payloads.check(body=body, payload_hash=self.claim.payload_hash, schemas=self.job.schema)
        if isinstance(self._payload, NotUnderstood):
            raise PayloadRefused(self._payload)
        return self._payload

    def secrets(self) -> Iterator[str]:
        """What no log may show: the item's identifiers and references, the payload's values, and undeclared keys.

        Raises: PayloadRefused, and what the payload store raises.
        """
        yield from (self.tenant_id, self.operation_id, self.claim.payload_ref, self.identity_key)
        yield from self.noted.known
        yield from secrets_in(self.payload, self.job.schema)

    def refusal(self, refused: InputRefused) -> NotUnderstood:
        """A handler's refusal without data: its rule if that is a code, and its path with masked keys."""
        return refusal_of(refused, self._payload if isinstance(self._payload, dict) else {}, self.job.schema)

    def start(self) -> None:
        """Note that the handler starts now.

        At type D this is written into the database, since the handler may act from now on. A job that may reach its API
        past `work` is stamped, for a system that nobody knows. Raises: OwnershipLost; Paused.
        """
        self._still_mine()
        if self.job.target == Target.D:
            self._beat(Write(Verb.HEARTBEAT, self.claim, progress=1))
            self._first_mark = 1
        elif self.job.target == Target.C and self.call.found is None:
            pauses.check(self.claim, self.call)
            if not self.job.reach.is_only_work:
                self.has_begun = self.call.is_unseen = True
                self._own(Write(Verb.BEGIN, self.claim, is_unseen=True))
        self.has_started = True

    def begin(self) -> None:
        """Stamp in the database that an outside effect may start now. Call this right before anything is sent.

        Raises: OwnershipLost: do not act. BadHandler for types A and E, which have nothing to stamp; for a second
        `begin` at type D, which has one call; and at type C after the window of a key that was looked up.
        """
        self._own(self.next_stamp())

    def next_stamp(self) -> Write:
        """The write of `begin`. Raises: as `begin`."""
        self.check_begin()
        # Set first: if the answer to the stamp is lost, the stamp may exist, so that the outcome is in doubt.
        self.has_begun = True
        self.call.stamps += 1
        reach = self.job.reach
        if self.call.is_returned:  # what follows the call
            self.call.is_unseen = bool(reach.clients)
        elif self.call.is_unseen:  # from here on it acts under our key, unless its code says otherwise
            self.call.is_unseen = reach.has_client_before_call if self.call.is_made else not reach.names_key
        return Write(Verb.BEGIN, self.claim, is_unseen=self.call.is_unseen)

    def check_begin(self) -> None:
        """Raise what `begin` raises before it writes anything."""
        if self.job.target == Target.A:
            raise BadHandler(
                "a type A handler has no outside effect to begin; write in this transaction, or change the target."
            )
        if self.job.target == Target.E:
            raise BadHandler("a type E handler has no effect to stamp; if a repeat matters, change the target.")
        if self.job.target == Target.D and self.has_begun:
            raise BadHandler("a type D handler makes one call per claim; a second one is a person's decision.")
        if self.act_before is not None and time.monotonic() >= self.act_before:
            raise BadHandler("the key's window went by since the look-up; the next claim asks again.")
        self._still_mine()

    def heartbeat(self, progress: int) -> bool:
        """Extend the lease because work moved on. `progress` starts at 1 and has to rise.

        Returns False and extends nothing if it did not rise, so that the lease of a loop without progress runs out.
        Raises: OwnershipLost. BadHandler for type A, whose row lock keeps other workers away.
        """
        write = self.next_heartbeat(progress)
        if write is None:
            return False
        self._beat(write)
        return True

    def next_heartbeat(self, progress: int) -> Write | None:
        """The write of a heartbeat; None if there was no progress. Raises: as `heartbeat`."""
        if self.job.target == Target.A:
            raise BadHandler("a type A handler sends no heartbeat: its row lock keeps others off until it commits.")
        self._still_mine()
        mark = progress + self._first_mark
        return Write(Verb.HEARTBEAT, self.claim, progress=mark) if mark > self._mark else None

    def extended(self, heartbeat: Write, *, since: float) -> None:
        """Note that the lease starts again at this moment, on this host's monotonic clock."""
        self._deadline, self._mark = since + self.claim.lease_seconds, heartbeat.progress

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
        if self.is_lost:  # the claim was given up while this waited
            raise OwnershipLost

    def lose(self, tried: str) -> None:
        """Note that this verb found no row, so that the claim is over."""
        self.is_lost = True
        self.lost_at = tried

    @contextmanager
    def effect(self) -> Iterator[None]:
        """Stamp `begin`, then run the block, which acts at the target.

        An exception of the block leaves the outcome in doubt. Three exceptions pass as they are: Terminal, a confirmed
        final answer; InputRefused, a fault in the input; and OwnershipLost, if the target refuses this fence.
        Raises: InDoubt for all others, with the kind of exception.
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
        """Keep what the provider calls the effect, such as `re_3PqX`, so that it can be found there again.

        Call this as soon as the provider has answered. The reference is committed at once, and also if the claim is
        lost. Pages show only a digest of it, until somebody reveals it.
        This raises nothing if the reference cannot be kept: after `begin`, an exception would put a good effect in
        doubt. The log says why. A reference has 1 to 200 printable characters, and an item has ten at most. Type A has
        none, since its effect is in this database.
        """
        with self.noted.only_logged():
            self.send(self.noted.write(reference))

    @property
    def references(self) -> tuple[str, ...]:
        """What the provider has called the effects of this item, under any of its claims. The newest is first.

        A reconciler can ask by them. No reference proves nothing: a worker may have died before it noted one.
        """
        return self.noted.read(using=self.using)

    def moves_on(self) -> None:
        """Let the lease start again on this host, while a transaction has locked the item (type A)."""
        self._deadline = time.monotonic() + self.claim.lease_seconds

    def seconds_left(self) -> float:
        """The rest of the lease on this host's monotonic clock. The database never allows less."""
        return self._deadline - time.monotonic()

    def _still_mine(self) -> None:
        if self.is_lost or self.seconds_left() <= 0:
            self.is_lost = True
            raise OwnershipLost
        if self.job.target != Target.A and not self.job.is_async and connections[self.using].in_atomic_block:
            raise BadHandler(
                "an outside effect inside a database transaction: its stamp would not be durable; end it first."
            )


def meaning_of(error: Exception, work: Work) -> Exception:
    """What an exception after `begin` means for the item; see `Work.effect`."""
    if isinstance(error, OwnershipLost):
        work.refused_by_target = not work.is_lost
        work.is_lost = True
    if isinstance(error, Terminal | InDoubt | InputRefused | OwnershipLost):
        return error
    return InDoubt(kind_of(error))


restore(__name__)  # the names of format 1
