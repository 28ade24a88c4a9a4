"""The data for an item's detail page: its state, history, reconciles, approvals and related items."""

import datetime
import functools
import itertools
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.models import Batch, WorkItem
from fencewatch.workitems.queries.approvals.approval_requests import Request, requests_of
from fencewatch.workitems.queries.approvals.endings import Decline, declines_of
from fencewatch.workitems.queries.batches.batches import waiting_batch
from fencewatch.workitems.queries.common.cautions import Cautions, cautions_about
from fencewatch.workitems.queries.common.payload_checks import CheckRun, newest_check, waits_for_producer
from fencewatch.workitems.queries.common.reading import in_parts, items_clock, stamp_of
from fencewatch.workitems.queries.common.rows import Row, rows_of
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.queries.work.double_effects import DoubleEffect
from fencewatch.workitems.queries.work.duplicates import row_of
from fencewatch.workitems.queries.work.follow_ups import Line, folded, lines_of, marked
from fencewatch.workitems.queries.work.history import (
    EVENTS_READ,
    EVENTS_SHOWN,
    ClaimEpisode,
    Event,
    claims_of,
    history_of,
)
from fencewatch.workitems.queries.work.lost_claims import (
    EarlierWorker,
    earlier_worker,
    most_significant_outcome,
    silent_workers,
    start_of,
)
from fencewatch.workitems.queries.work.next_step import Step, next_steps
from fencewatch.workitems.queries.work.queue_place import QueuePlace, queue_place
from fencewatch.workitems.queries.work.reconcile_runs import Run, runs_of
from fencewatch.workitems.states import TAKEN_BY_QUEUE, State

_UNNAMED = "?"  # the worker of a mirrored claim whose row names none


@dataclass(frozen=True, kw_only=True)
class NextReconcile:
    """The next automatic reconcile of an unknown item, which is try `number` of `at_most`."""

    due_at: datetime.datetime
    number: int
    at_most: int


@dataclass(frozen=True, kw_only=True)
class Item(Row):
    """An item with everything that its detail page shows."""

    at: datetime.datetime
    left_out: tuple[str, ...]  # sections that timed out
    has_history: bool
    has_details: bool  # the fields with defaults were loaded
    payload_hash: str
    reference_digest: str = ""
    reference_short: str = ""
    provider_references: tuple[tuple[str, int], ...] = ()  # (short digest, fence that recorded it), newest first
    available_at: datetime.datetime
    claimed_at: datetime.datetime | None
    first_effect_at: datetime.datetime | None
    stamping_fence: int | None
    cleared_for_attempt: int | None
    claims: tuple[ClaimEpisode, ...]
    events: tuple[Event, ...]
    lines: tuple[Line, ...]  # the history, with follow-ups collapsed
    older_events: int | None  # the event id from which the next page of history continues
    contradiction: Event | None  # the newest report on which a webhook and the provider's other answers disagree
    late_outcome: Event | None  # a worker's late report, if it is relevant to the current state
    earlier_workers: tuple[EarlierWorker, ...] = ()  # workers that may still act on an unknown item
    cautions: Cautions
    step: Step | None = None  # None if it needs nothing
    double: DoubleEffect | None = None
    runs: tuple[Run, ...] = ()  # newest first
    next_ask: NextReconcile | None = None  # None if no automatic reconcile is scheduled
    payload_check: CheckRun | None = None  # the latest one
    requests: tuple[Request, ...] = ()  # approval requests, newest first
    declines: Sequence[Decline] = ()  # those that still stand, newest first
    replaced_by: str = ""  # digest of the operation that replaced this one, or empty
    replaces: str = ""  # digest of the operation that this one replaced, or empty
    twin_of: Row | None = None  # for a suspected duplicate, the earlier item with the same payload
    batch: Batch | None = None  # a batch that has yet to process this item
    place: QueuePlace | None = None  # of a due item that Fencewatch's own workers run
    revision: int | None = None  # of a mirrored item: it rises when others move the row, even if the fence stays
    shares_identity: bool = False  # of a mirrored item: another row has or had its operation id
    may_have_lost_attempt: bool = False  # of a mirrored item: its queue may have retried it while an attempt still ran
    was_taken: bool  # a user took it from its worker, and it has been unknown since
    is_rejected: bool  # it is unknown, and only its producer team's approval lets it run again
    is_settled_here: bool  # of a mirrored item: it has succeeded, but its row is still parked
    has_errors: bool  # a handler's or reconciler's exception is stored and can be revealed
    began_before_history: bool  # the item predates the table's adoption, so its early history is missing

    @property
    def reason(self) -> str:
        """The text that explains the item's current state, in view of its history."""
        if self.acted_despite_failure:
            return (
                "Its last attempt failed, but a lookup has found its effect. A new operation would act a second time."
            )
        if self.double and self.double.is_open and self.state is State.SUCCEEDED:
            return f"{self.double.title}."
        return f"{super().reason} {self.place.words if self.place else ''}".rstrip()

    @property
    def has_foreign_worker(self) -> bool:
        """True if the item is claimed by a foreign worker, which does not record `begin`."""
        return self.lease_owner is not None and self.stamping_fence != self.fence

    @property
    def last_worker(self) -> str:
        """The worker of the item's latest claim, or empty if none is recorded."""
        changes = (event for event in self.events if not event.is_late)
        return _named(next((event.worker for event in changes if event.names_former_holder), None))

    @property
    def worker(self) -> str:
        """The worker that the item names, or empty if it names none."""
        return _named(self.lease_owner)

    @property
    def attempts_before_history(self) -> int:
        """The number of claims that this item had before Fencewatch adopted its table and began recording history."""
        if not self.began_before_history:
            return 0
        return self.claims[-1].attempt - 1 if self.claims else self.attempts

    @property
    def foreign_limits(self) -> tuple[str, ...]:
        """Caveats to display if a foreign worker has claimed, or may claim, this item."""
        if is_mirror():  # every item is of other programs, and its page says what follows from that
            return ()
        limits = []
        if self.foreign_claimed:
            limits.append(
                "A worker of another program had this item. It does not record when it acts, so the item may have"
                " acted."
            )
        if self.facts.foreign_claims:
            limits.append(
                "Workers of other programs may claim this job type. They do not report progress, so their claims may"
                " show as “Alive, no progress”."
            )
        return tuple(limits)

    @property
    def contradiction_words(self) -> str:
        """The message about reports of the provider that disagree, or empty if there are none."""
        report = self.contradiction
        if report is None:
            return ""
        said, other = ("succeeded", "failed") if report.contradicts_with == State.SUCCEEDED else ("failed", "succeeded")
        if not report.is_by_webhook:
            return f"The provider’s own answer says that it {said}, but a webhook says that it {other}."
        if report.state_after not in (State.SUCCEEDED, State.FAILED_TERMINAL):
            return "One webhook says that it succeeded, and another that it failed."
        if report.contradicts_with == State.SUCCEEDED:
            return "A webhook says that it succeeded, but it had ended without success."
        return "A webhook says that it failed, but it had succeeded."

    @property
    def key_is_over(self) -> bool:
        """True if workers do not claim this item because its provider's idempotency terms are overdue for review."""
        return self.facts.key_is_over(self.at)

    @functools.cached_property
    def stamp(self) -> str:
        """A hash of the displayed data, which polling uses to detect changes."""
        newest = self.events[0].event_id if self.events else 0
        shown = (self.condition, self.fence, self.attempts, self.max_attempts, self.lease_expires_at, self.progress)
        asked = [(run.run_id, run.status, run.valid_until) for run in self.runs[:2]]
        check = self.payload_check
        looked = check and (check.check_id, check.status, check.valid_until)
        requested = [(request.request_id, request.status) for request in self.requests[:3]]
        more = (self.facts.held_until, self.next_ask, self.provider_references, self.batch, self.left_out)
        beside = (
            self.stored.paused_until,
            self.place,
            self.double,
            self.earlier_workers,
            self.step,
            self.shares_identity,
            self.cautions,
            self.declines,
            self.facts.approval_rule,
        )
        what = (self.digest, self.state, newest, self.effect_at, self.outcome_code, self.replaced_by, self.revision)
        step = 5 if self._changes_with_time else 60
        return stamp_of(self.at, *what, asked, looked, requested, beside, *shown, *more, bucket_seconds=step)

    @property
    def _changes_with_time(self) -> bool:
        """True if the item's page can change without a write: it shows durations, or an action unlocks after a wait."""
        if self.state is State.UNKNOWN:
            settles = (self.facts.lease_seconds or 0) + (self.facts.settle_seconds or 60)
            return self.failed_over or self.age_seconds <= settles
        return self.state in (State.QUEUED, State.CLAIMED)

    @property
    def newest_run(self) -> Run | None:
        """The running or most recent reconcile, or None."""
        return self.runs[0] if self.runs else None

    @property
    def was_cancelled_unacted(self) -> bool:
        """True if a user cancelled the item on the strength of a "did not happen", and no worker has disputed that."""
        run = self.newest_run
        is_denied = run is not None and (run.verdict, run.fence + 1) == ("did_not_happen", self.fence)
        return is_denied and self.outcome_code == "abandoned" and not (self.late_outcome or self.contradiction)

    @property
    def answer(self) -> Run | None:
        """The reconcile whose `did_not_happen` verdict still permits requeueing or abandoning the item, or None."""
        return next((run for run in self.runs if run.counts), None)

    @property
    def acted_despite_failure(self) -> bool:
        """True if the item has failed, and a recount has found the effect of one of its calls."""
        found = (run.purpose == "recount" and run.verdict == "happened" for run in self.runs)
        return self.state is State.FAILED_TERMINAL and any(found)

    @property
    def is_double_by_lookup(self) -> bool:
        """True if a lookup has counted several effects."""
        return any(isinstance(run.evidence, dict) and run.evidence.get("effects_found", 1) != 1 for run in self.runs)

    def since_seen(self, *, state: str, fence: int) -> tuple[Event, ...]:
        """Return the events since this state and fence, newest first. If no event matches, return the newest three."""
        newer: list[Event] = []
        for event in self.events:
            if event.is_late:
                continue
            if event.fence == fence and event.state_after == state:
                return tuple(newer)
            newer.append(event)
        return tuple(newer[:3])


def read_item(scope: Scope, digest: bytes, *, before_event: int | None = None) -> Item | None:
    """Return the item with this digest, with all that its detail page shows, or None if `scope` has no such item.

    `before_event` pages through the history: up to 100 events with a lower id, newest first. Repeated polls of a
    pending item are merged into one line only on the first page.
    """
    at = items_clock()
    row = next(iter(rows_of([digest], at=at)), None)
    if row is None or scope.only(row.tenant_digest).is_empty:
        return None
    found = row.stored
    with in_parts() as parts:
        history = parts.read(
            "the history", lambda: (history_of(found, before=before_event), cautions_about([bytes(found.op_digest)]))
        )
        (newest, shown), cautions = history or (((), ()), {})
        claims = marked(claims_of(reversed(newest[:EVENTS_READ])), newest[:EVENTS_READ], found)
        silent = silent_workers(claims, newest) if row.state is State.UNKNOWN and row.facts.may_act_late else ()
        is_rejected = _is_rejected(row, newest)
        details = parts.read(
            "answers, requests and references", functools.partial(_details, row, silent, is_rejected=is_rejected, at=at)
        )
    lines = lines_of(shown[:EVENTS_READ], claims, folds=before_event is None)[:EVENTS_SHOWN]
    contradiction = next((event for event in newest if event.contradicts_with), None)
    if details and details["double"] and details["double"].is_open and row.state is State.SUCCEEDED:
        row = replace(row, next_owner=row.facts.owner)
    return Item(
        **vars(row),
        **details or {},
        at=at,
        **_of_mirrored_row(row.digest) if is_mirror() else {},
        left_out=parts.left_out,
        has_history=history is not None,
        has_details=details is not None,
        cautions=cautions.get(row.digest, Cautions()),
        payload_hash=bytes(found.payload_hash).hex(),
        available_at=found.available_at,
        claimed_at=found.claimed_at,
        first_effect_at=found.first_effect_at,
        stamping_fence=found.stamping_fence,
        cleared_for_attempt=found.cleared_for_attempt,
        claims=folded(claims),
        events=tuple(shown[:EVENTS_SHOWN]),
        lines=tuple(lines),
        older_events=lines[-1].first.event_id if lines and lines[-1].first is not shown[-1] else None,
        contradiction=contradiction,
        late_outcome=_relevant_late_outcome(most_significant_outcome(newest), row, newest),
        was_taken=_was_taken(row, newest),
        is_rejected=is_rejected,
        is_settled_here=row.state is State.SUCCEEDED and _is_row_parked(row.digest),
        has_errors=any(event.verb == "error" for event in newest),
        began_before_history=history is not None
        and len(newest) <= EVENTS_READ
        and not (newest and newest[-1].is_first),
    )


def _named(worker: str | None) -> str:
    return "" if worker is None or worker == _UNNAMED else worker


def _was_taken(row: Row, newest: Sequence[Event]) -> bool:
    since = itertools.takewhile(lambda event: event.state_after == State.UNKNOWN, newest)
    has_its_code = row.stored.exact_code in ("revoked", *TAKEN_BY_QUEUE)
    return row.state is State.UNKNOWN and (has_its_code or any(one.verb == "revoke" for one in since))


def _is_rejected(row: Row, newest: Sequence[Event]) -> bool:
    decisions = (event.verb for event in newest if event.verb in ("reject", "approve"))
    return row.state is State.UNKNOWN and next(decisions, "") == "reject"


def reason_against_write(digest: bytes, set_list: str) -> str | None:
    """Return why an attached table's profile rules out one of its SET lists for an item's row."""
    sql = "SELECT min(reason) FROM fencewatch.reasons_against_writes(%s) WHERE list = %s"
    reason: str | None = fetch_value(sql, [digest, set_list], using=DASHBOARD)
    return reason and f"{reason.removesuffix('.')}."


def _is_row_parked(digest: bytes) -> bool:
    return is_mirror() and bool(fetch_value("SELECT fencewatch.is_row_parked(%s)", [digest], using=DASHBOARD))


def _of_mirrored_row(digest: bytes) -> dict[str, Any]:
    asked = (
        "SELECT fencewatch.revision_of(%(item)s), fencewatch.shares_identity(%(item)s) IS TRUE,"
        " EXISTS (SELECT FROM fencewatch.with_lost_attempts(ARRAY[%(item)s::bytea]))"
    )
    (values,) = fetch_all(asked, {"item": digest}, using=DASHBOARD)
    return dict(zip(("revision", "shares_identity", "may_have_lost_attempt"), values, strict=True))


def _relevant_late_outcome(late: Event | None, row: Row, events: Sequence[Event]) -> Event | None:
    """Return `late`, an outcome reported by a worker that had lost its claim, if it deserves a warning.

    It deserves none if that worker could do no harm, or if the outcome agrees with how the item ended.
    """
    if late is None or not row.facts.may_act_late:
        return None
    if row.state is State.SUCCEEDED:
        by_verdict = any(event.verb == "verdict" and event.state_after == State.SUCCEEDED for event in events)
        return late if late.tried == "fail" and by_verdict else None
    if row.state is State.FAILED_TERMINAL:
        return late if late.tried == "complete" or (late.tried == "park" and row.closed) else None
    return late if row.state is State.UNKNOWN or late.tried == "complete" else None


def _details(row: Row, silent: Sequence[str], *, is_rejected: bool, at: datetime.datetime) -> dict[str, Any]:
    """Load the `Item` fields that come from other tables, apart from the history."""
    found = row.stored
    asked = (
        "SELECT fencewatch.reference_digest(own.digest), p.digests, p.fences, n.due_at, n.number, n.at_most,"
        " (SELECT t.first_digest FROM fencewatch.twin t WHERE t.op_digest = own.digest),"
        " ARRAY(SELECT right(w.worker, 8) FROM fencewatch.worker_presence w"
        " WHERE right(w.worker, 8) = ANY (%(starts)s::text[])"
        " AND w.seen_at > %(at)s::timestamptz - interval '1 minute'),"
        " d.effects, d.at, d.closed_at, d.closed_by, EXISTS (SELECT FROM fencewatch.declines_of(ARRAY[own.digest]))"
        " FROM (SELECT %(digest)s::bytea) own (digest)"
        " CROSS JOIN LATERAL fencewatch.provider_digests(own.digest) p"
        " LEFT JOIN LATERAL fencewatch.next_asks(ARRAY[own.digest]) n ON true"
        " LEFT JOIN fencewatch.double_effect d ON d.op_digest = own.digest"
    )
    ((*answer, is_declined),) = fetch_all(
        asked, {"digest": found.op_digest, "starts": [start_of(name) for name in silent], "at": at}, using=DASHBOARD
    )
    reference, digests, fences, due_at, number, at_most, first_twin, running, effects, since, closed_at, closer = answer
    at_provider = tuple((show(noted, prefix="ref"), fence) for noted, fence in zip(digests, fences, strict=True))
    replaced_by, replaces = _links(found)
    return {
        "reference_digest": full(reference) if reference else "",
        "reference_short": show(reference, prefix="ref") if reference else "",
        "provider_references": at_provider,
        "step": next_steps([row]).get(row.digest),
        "runs": runs_of(found, at=at),
        "next_ask": None if due_at is None else NextReconcile(due_at=due_at, number=number, at_most=at_most),
        "payload_check": newest_check(found, at=at) if is_rejected or waits_for_producer(found) else None,
        "requests": requests_of(found, at=at),
        "declines": declines_of([row.digest]).get(row.digest, ()) if is_declined else (),
        "replaced_by": replaced_by,
        "replaces": replaces,
        "twin_of": row_of(first_twin) if first_twin else None,
        "earlier_workers": tuple(earlier_worker(name, running=running) for name in silent),
        "double": DoubleEffect(effects=effects, at=since, closed_at=closed_at, closed_by=closer) if effects else None,
        "place": queue_place(row, at=at) if row.is_claimable and not row.facts.is_foreign else None,
        "batch": waiting_batch(found.item_id),
    }


def _links(of_item: WorkItem) -> tuple[str, str]:
    """Return the digests of this item's replacement and of the item that it replaced; each is empty if absent."""
    own = bytes(of_item.op_digest)
    sql = (
        "SELECT replaced_digest, new_digest FROM fencewatch.replacement"
        " WHERE tenant_digest = %(tenant)s AND %(own)s::bytea IN (replaced_digest, new_digest)"
    )
    pairs = fetch_all(sql, {"tenant": of_item.tenant_digest, "own": own}, using=DASHBOARD)
    after = next((full(new) for replaced, new in pairs if replaced == own), "")
    return after, next((full(replaced) for replaced, new in pairs if new == own), "")
