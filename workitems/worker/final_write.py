"""The write that records an item's outcome at the end of a claim, with retries after a broken connection."""

import logging
from collections.abc import Callable
from contextlib import suppress
from enum import StrEnum
from functools import partial
from time import sleep

from django.db import DatabaseError, InterfaceError, OperationalError, connections

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import is_cut_off
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.runtime import cycle
from fencewatch.workitems.jobs.runtime.run import Run
from fencewatch.workitems.jobs.work import SlotUse, Work
from fencewatch.workitems.protocol import Verb, Write, providers
from fencewatch.workitems.states import PENDING, State
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.worker import failures, late_reports

log = logging.getLogger(__name__)

_PAUSES = (0, 1, 2, 4, *[8] * 30)  # seconds between tries to write an outcome


class ClaimOutcome(StrEnum):
    """The way in which a worker's claim on an item ended, such as `completed`."""

    COMPLETED = "completed"
    FAILED = "failed"
    RELEASED = "released"
    PARKED = "parked"
    QUARANTINED = "quarantined"
    LOST = "lost"  # a newer claim exists or the item changed, so nothing was written
    AWAY = "away"  # released, because the payload store, database, broker or code was unavailable
    LEFT = "left"  # nothing could be written, so the lease expires and the item is taken over


def write(work: Work, last: Write) -> ClaimOutcome:
    """Send `last`, the write that records the item's outcome, and return how the claim ended.

    After a broken connection it is retried while the lease lasts, for some minutes at most, because a lost outcome
    could leave the item unknown. The fence check makes a duplicate harmless. There is no retry if the claim is lost, or
    if the database rejects the write; the lease then expires.
    """
    traces.outcome(work, last.outcome_code)
    if work.is_lost:  # the handler caught OwnershipLost and went on
        late_reports.keep_write(work, last)
        return ClaimOutcome.LOST
    for pause in _PAUSES:
        try:
            state = work.send(last)
        except OwnershipLost:
            late_reports.keep_write(work, last)
            return ClaimOutcome.LOST
        except (OperationalError, InterfaceError) as error:
            if not is_cut_off(error):
                log.error("the database refused the outcome of %s", show(work.claim.op_digest), exc_info=error)
                return ClaimOutcome.LEFT
            work.unwritten = last
            log.warning("outcome of %s not written yet", show(work.claim.op_digest), exc_info=error)
            with suppress(Exception):
                connections[work.using].close()
            if pause and work.seconds_left() <= pause:
                break
            sleep(pause)
        else:
            failures.report(work, last, state)
            _apply_kept_success(work, last)
            return ends_as(last)
    return ClaimOutcome.LEFT


class LastWrites:
    """The sender of successes that no thread waits for, so that their slots and connections are free at once."""

    def __init__(
        self,
        ask: Callable[[Write, Callable[[State | Exception], None]], None],
        *,
        ended: Callable[[Work, ClaimOutcome], None],
        in_thread: Callable[[Work, Callable[[], object]], None],
    ) -> None:
        self._ask, self._ended, self._in_thread = ask, ended, in_thread

    def take(self, work: Work, last: Write) -> bool:
        """Queue `last` and return True if it is a plain success. The claim then ends when it is written."""
        if work.is_lost or last.verb != Verb.COMPLETE or work.observer is not None:
            return False
        traces.outcome(work, last.outcome_code)
        work.slot = SlotUse.RETURNED
        self._ask(last, partial(self._written, work, work.run, last))
        return True

    def _written(self, work: Work, run: Run | None, last: Write, answer: State | Exception) -> None:
        if not isinstance(answer, Exception):
            self._ended(work, ClaimOutcome.COMPLETED)
            return
        if isinstance(answer, OwnershipLost):
            work.is_lost = True
        else:
            work.unwritten = last
            log.warning("outcome of %s not written yet", show(work.claim.op_digest), exc_info=answer)
        self._in_thread(work, partial(cycle.in_empty_context, self._write_again, work, run, last))

    def _write_again(self, work: Work, run: Run | None, last: Write) -> None:
        ended = ClaimOutcome.LEFT
        try:
            cycle.begin_attempt(run)
            ended = write(work, last)
        finally:
            self._ended(work, ended)


def _apply_kept_success(work: Work, last: Write) -> None:
    """Let a kept webhook finish an item that `last` has left pending, unless a poll could run the rest of its job.

    The database applies kept webhooks by itself in every other case.
    """
    if last.outcome_code == PENDING and work.job.api is None:
        try:
            providers.apply_early_webhook(work.claim, using=work.using)
        except (DatabaseError, InterfaceError) as error:  # the next poll tries again
            log.warning("could not check for an early webhook of %s", show(work.claim.op_digest), exc_info=error)


def write_late(work: Work) -> None:
    """Write an outcome that an outage delayed beyond the lease. If the claim is lost, store it only as evidence.

    Raises: django.db.Error while the database is unreachable.
    """
    assert work.unwritten is not None
    try:
        failures.report(work, work.unwritten, protocol.write(work.unwritten, using=work.using))
    except OwnershipLost:
        last = work.unwritten
        protocol.note_rejected(work.claim, tried=last.verb, outcome_code=last.outcome_code, using=work.using)


def ends_as(last: Write) -> ClaimOutcome:
    """Return how a claim ends, such as `completed`, if its final database write `last` succeeds."""
    return ClaimOutcome.AWAY if last.away else _ENDS[last.verb]


_ENDS = {
    Verb.COMPLETE: ClaimOutcome.COMPLETED,
    Verb.FAIL: ClaimOutcome.FAILED,
    Verb.PARK: ClaimOutcome.PARKED,
    Verb.QUARANTINE: ClaimOutcome.QUARANTINED,
    Verb.RELEASE: ClaimOutcome.RELEASED,
    Verb.DEFER: ClaimOutcome.RELEASED,
    Verb.RETRY: ClaimOutcome.RELEASED,
}
