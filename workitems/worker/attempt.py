"""One attempt at a claimed item: reconcile if needed, validate its payload, run its handler, and write its outcome."""

import logging
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Generator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import psycopg
from django.db import DatabaseError, InterfaceError, OperationalError, connections
from psycopg.pq import TransactionStatus

from fencewatch.workitems.errors import InDoubt, InputRefused, OwnershipLost, Terminal
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs import async_work, handler_errors, pauses
from fencewatch.workitems.jobs.api_call import ApiCall
from fencewatch.workitems.jobs.payloads import NotUnderstood
from fencewatch.workitems.jobs.reconcile import ask, clearance_holds, earlier_effect_possible, may_send_again
from fencewatch.workitems.jobs.runtime import children, cycle, fresh_thread, job_connections
from fencewatch.workitems.jobs.runtime.cycle import in_empty_context
from fencewatch.workitems.jobs.runtime.raised import BrokerAway, ordinary, unwrapped
from fencewatch.workitems.jobs.runtime.watchdog import StoodStill, watchdog
from fencewatch.workitems.jobs.stores import StoreUnreachable
from fencewatch.workitems.jobs.targets.same_database import run_and_complete
from fencewatch.workitems.jobs.work import BadHandler, PayloadRefused, Work, is_code, kind_of
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import Target, Verdict
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.worker import failures, late_reports, other_release, provider_steps
from fencewatch.workitems.worker.final_write import ClaimOutcome as ClaimOutcome
from fencewatch.workitems.worker.final_write import LastWrites, write
from fencewatch.workitems.worker.needs import need_of
from fencewatch.workitems.worker.renewal import renewed

log = logging.getLogger(__name__)

type End = Callable[[Work, Write], ClaimOutcome]


def carry_out(work: Work) -> ClaimOutcome:
    """Process one claimed item: reconcile if needed, run its handler, and write the outcome.

    On SystemExit or KeyboardInterrupt no outcome is written. The lease then expires and, if the handler had called
    `begin`, the next worker reconciles first. A watchdog timeout is handled like any other exception.
    """
    return in_empty_context(_attempt, work, _run)


def carry_out_in_worker(work: Work) -> ClaimOutcome:
    """Do what `carry_out` does, but let SystemExit and the like end only the item, as any other exception does."""
    return in_empty_context(_attempt, work, _run_in_worker)


def carry_out_in_engine(work: Work, last_writes: LastWrites) -> ClaimOutcome:
    """Do what `carry_out_in_worker` does, but leave a plain success to `last_writes`, which then ends the claim."""

    def end(work: Work, last: Write) -> ClaimOutcome:
        return ClaimOutcome.COMPLETED if last_writes.take(work, last) else write(work, last)

    return in_empty_context(_attempt, work, partial(_run_in_worker, end=end))


def _run_in_worker(work: Work, end: End = write) -> ClaimOutcome:
    try:
        return _run(work, end)
    except Exception:  # from `handle_error` itself
        raise
    except BaseException as error:  # noqa: BLE001 - a worker handles its signals, so the job has raised this
        return handle_error(ordinary(error), work)


def _attempt(work: Work, run: Callable[[Work], ClaimOutcome]) -> ClaimOutcome:
    cycle.begin_attempt(work.run)
    with traces.attempt(work):
        try:
            with renewed(work):
                lease = max(work.claim.lease_seconds, work.renewed_for)
                ended = watchdog.over(lambda: run(work), seconds_left=work.seconds_left, lease=lease)
        except StoodStill:  # while the outcome was being written
            return ClaimOutcome.LEFT
        if work.observer is not None and ended not in (ClaimOutcome.LOST, ClaimOutcome.LEFT):
            work.observer.ended()
        return ended


def _run(work: Work, end: End = write) -> ClaimOutcome:
    try:
        if (ended := reconcile_first(work)) is not None:
            return ended
        _ = work.payload
        if work.job.target == Target.A:
            _in_transaction([work])
            return ClaimOutcome.COMPLETED
        reserve_connections(work)
        return end(work, last_write_for(work, cycle.run(_start, work, only_waits=work.job.is_async)))
    except Exception as error:  # noqa: BLE001 - `handle_error` handles every kind of failure
        if isinstance(error, StoodStill) and work.job.target == Target.A and fresh_thread.is_any_abandoned():
            return ClaimOutcome.LEFT  # its transaction locks the item until this process exits
        return handle_error(error, work)


def reconcile_first(work: Work) -> ClaimOutcome | None:
    """Reconcile if an earlier claim may have acted. Return the claim's outcome, or None if the handler may run."""
    if not work.claim.must_reconcile and clearance_holds(work):
        return None
    if work.job.reconcile is None:
        is_pending = provider_steps.was_pending(work)
        last = provider_steps.pending(work) if is_pending else Write(Verb.PARK, work.claim, "no_reconciler")
        return None if provider_steps.asks_by_repeat(work) else write(work, last)
    answer = ask(work.job.reconcile, work)
    if answer.verdict == Verdict.CANNOT_TELL and (ended := other_release.wait_if_unread(work)):
        return ended
    if answer.verdict == Verdict.HAPPENED:
        # With `work.call.found`, the handler runs again to finish, and sends nothing.
        if work.call.found is not None:
            return None
        return write(work, Write(Verb.COMPLETE, work.claim, answer.outcome_code))
    if provider_steps.runs_to_show_call(work):
        return None
    if step := provider_steps.after_answer(answer, work):
        return write(work, step)
    if answer.verdict == Verdict.DID_NOT_HAPPEN or (work.call.found_nothing and may_send_again(work)):
        return None
    # Release, so that the handler can still finish later. For a parked item, an operator could only settle the effect.
    if work.job.api is not None and work.call.is_unanswered:
        return write(work, Write(Verb.RELEASE, work.claim))
    return write(work, Write(Verb.PARK, work.claim, "cannot_tell"))


def carry_out_together(works: Sequence[Work]) -> list[ClaimOutcome]:
    """Run several items of a same-database job in one transaction. If that fails, run each item separately."""
    eligible = [work for work in works if not work.claim.must_reconcile and _is_readable(work)]
    ended: dict[Work, ClaimOutcome] = {}
    if len(eligible) > 1:
        for work in eligible:
            traces.start(work)
        try:
            ended = dict.fromkeys(in_empty_context(_in_transaction, eligible), ClaimOutcome.COMPLETED)
        except BaseException as error:  # noqa: BLE001 - each item then handles its own error
            _reset_connection(eligible[0].using)
            log.info("%d items of %s run one by one (%s)", len(eligible), eligible[0].job.name, type(error).__name__)
    return [ended[work] if work in ended else carry_out_in_worker(work) for work in works]


def _is_readable(work: Work) -> bool:
    try:
        _ = work.payload
    except Exception:  # noqa: BLE001 - it is raised again when the item runs by itself
        return False
    return True


def _in_transaction(works: Sequence[Work]) -> list[Work]:
    """Run a same-database handler and complete its items in one commit. Return the items whose claims still held."""

    def run(held: list[Work]) -> str:
        for work in held:
            work.start()
        handler: Any = works[0].job.handler
        return _code(children.call(handler, held if works[0].job.together else held[0]))

    def run_in_cycle() -> tuple[list[Work], str]:
        with cycle.around(*works):
            return run_and_complete(works, run)

    cycle.begin_attempt(works[0].run)
    reserve_connections(works[0])
    held, code = cycle.apart(run_in_cycle, works)
    for work in held:
        traces.outcome(work, code)
    return held


def reserve_connections(work: Work) -> None:
    """Open the sessions that an item will need, if its engine has given it a connection. Raises: OwnershipLost."""
    if work.run is not None and work.run.host.has_connection(work.run):
        job_connections.reserve(work.run, need_of(work.job).aliases(work.using))


def _start(work: Work) -> object:
    if work.run is None and cycle.is_worker():  # a lone takeover, which nothing has admitted
        for alias in need_of(work.job).aliases(work.using):
            connections[alias].ensure_connection()
    work.start()
    return _call(work)


def _call(work: Work) -> object:
    handler: Any = work.job.handler
    return async_work.run(handler, work) if work.job.is_async else handler(work)


def last_write_for(work: Work, returned: object) -> Write:
    """Return the database write that finishes an item, given the outcome code that its handler `returned`.

    Raises: the error of the handler's API call, even if the handler caught it. BadHandler for an invalid code.
    """
    if work.call.error is not None:
        raise work.call.error
    # The handler was rerun to learn the result of an earlier call, but made no call.
    is_repeat = work.claim.must_reconcile and work.call.found is None and not work.call.stamps
    if work.job.api is not None and work.claim.first_effect_at and is_repeat:
        raise InDoubt("returned_without_call")
    code = _code(returned)
    if work.job.target == Target.D and not work.has_begun:
        # Without a stamp, nobody can say whether the call was made.
        return Write(Verb.PARK, work.claim, "returned_without_begin")
    return Write(Verb.COMPLETE, work.claim, code)


def _code(code: object) -> str:
    if is_code(code):
        return str(code)
    if isinstance(code, Awaitable | Generator | AsyncGenerator):
        if isinstance(code, Coroutine):
            code.close()
        raise BadHandler(
            "the handler returned an awaitable or a generator, whose code has not run. Return an outcome code; a"
            " decorator over `async def` must be `async def` too."
        )
    raise BadHandler("an outcome code is 1 to 100 characters of A-Z, a-z, 0-9 and _.:-, and names no person or item.")


def handle_error(error: Exception, work: Work) -> ClaimOutcome:
    """Write the item's outcome after `error` was raised while processing it.

    Only Terminal marks the item as failed. After another error, the item is requeued if the handler cannot have had an
    effect. Otherwise the worker reconciles, or marks the item as unknown.
    """
    if not work.has_begun:
        error = unwrapped(error)
    work.error = error
    try:
        if isinstance(error, OwnershipLost):
            raise error
        if work.observer is not None and work.has_started and not provider_steps.is_asked_to_wait(work):
            work.observer.raised(error)
        if isinstance(error, PayloadRefused):
            if other_release.may_understand(work, error.fault):
                return other_release.wait(work, error.fault)
            return _quarantine(work, error.fault)
        if isinstance(error, InputRefused):
            provider_steps.before_quarantine(work)
            return _quarantine(work, work.refusal(error))
        if isinstance(work.call.error, Terminal) and not isinstance(error, Terminal):
            error = work.call.error  # the provider's refusal overrides what the handler raised
        ended = _end_after_error(error, work)
    except OwnershipLost:
        late_reports.keep_loss(work)
        return ClaimOutcome.LOST
    if ended == ClaimOutcome.LEFT:
        failures.report_left(work)
    return ended


def _end_after_error(error: Exception, work: Work) -> ClaimOutcome:
    _reset_connection(work.using)
    if work.is_lost:
        raise OwnershipLost
    is_final = isinstance(error, Terminal) and is_code(error.outcome_code)
    if isinstance(error, pauses.Paused) or provider_steps.is_asked_to_wait(work):
        log.info("%s of %s waits for its provider", show(work.claim.op_digest), work.job.name)
    elif not work.has_started or isinstance(error, BrokerAway):
        log.warning("%s of %s raised", show(work.claim.op_digest), work.job.name, exc_info=error)
    elif not is_final or (error.__cause__ or error.__context__) is not None:  # otherwise the outcome code says it all
        handler_errors.keep(error, work, work.job.handler)
    if work.job.target == Target.C and (step := provider_steps.after_error(error, work)):
        return write(work, step)
    if isinstance(error, Terminal) and is_final:
        if earlier_effect_possible(work):
            return write(work, Write(Verb.PARK, work.claim, f"ambiguous:{error.outcome_code}"[:100]))
        return write(work, Write(Verb.FAIL, work.claim, error.outcome_code))
    if isinstance(error, StoodStill) and not work.has_started and work.claim.must_reconcile:
        return write(work, Write(Verb.PARK, work.claim, "cannot_tell"))
    if not work.has_begun and not (work.has_started and work.job.target == Target.D):
        return write(work, Write(Verb.RELEASE, work.claim, away=_outage(error, work)))
    return _in_doubt(error, work)


def _in_doubt(error: Exception, work: Work) -> ClaimOutcome:
    doubt = Write(Verb.PARK, work.claim, f"ambiguous:{kind_of(error)}")
    retry = provider_steps.retry(error, work)
    if isinstance(error, BadHandler) and work.job.api is not None:
        return write(work, doubt)  # a retry would break the same rule
    if work.job.reconcile is None:
        # If the call may be repeated, the next claim sends it again.
        return write(work, retry if provider_steps.may_repeat(work) else doubt)
    try:
        answer = ask(work.job.reconcile, work)
    except OwnershipLost:
        late_reports.keep(work, doubt.verb, doubt.outcome_code)
        work.has_reported = True
        raise
    except (DatabaseError, InterfaceError) as fault:
        # An unrecorded verdict does not count. Leave the item to the next claim, because parking it would need an
        # operator.
        log.warning("could not record the verdict for %s", show(work.claim.op_digest), exc_info=fault)
        return write(work, retry)
    if answer.verdict == Verdict.HAPPENED:
        if work.call.found is not None and work.call.is_made:
            return _run_to_the_end(work)
        return write(work, Write(Verb.COMPLETE, work.claim, answer.outcome_code))
    if step := provider_steps.after_answer(answer, work):
        return write(work, step)
    # This claim's write may still be in flight, and its own fence does not block it. So the next claim reconciles
    # again.
    if work.job.api is None:
        return write(work, retry if answer.verdict == Verdict.DID_NOT_HAPPEN else doubt)
    is_missing = answer.verdict == Verdict.DID_NOT_HAPPEN or work.call.found_nothing
    # The next claim would repeat a call whose reply was read, if its own lookup found nothing.
    was_read = work.call.is_read and not provider_steps.may_repeat(work)
    can_retry = (work.call.is_unanswered and not was_read) or (is_missing and provider_steps.may_repeat(work))
    return write(work, retry if can_retry else doubt)


def _run_to_the_end(work: Work) -> ClaimOutcome:
    """Rerun a handler after a lookup showed that its API call succeeded, so that the code after the call runs too.

    The API call sends nothing and returns the lookup's response. If the handler fails, the next claim reruns it.
    """
    work.call = ApiCall(found=work.call.found, stamps=work.call.stamps)
    try:
        last = last_write_for(work, cycle.run(_call, work, only_waits=work.job.is_async))
    except OwnershipLost:
        raise
    except Terminal as error:
        last = provider_steps.contested(error, work)
    except Exception as error:  # noqa: BLE001 - the effect has happened, so this is no doubt
        handler_errors.keep(error, work, work.job.handler)
        last = provider_steps.retry(error, work)
    return write(work, last)


def _reset_connection(using: str) -> None:
    """Close the database connection `using` if it is broken, or still busy with a statement of a timed-out handler."""
    connection = connections[using].connection
    status = TransactionStatus.IDLE if connection is None else connection.info.transaction_status
    if status == TransactionStatus.ACTIVE:
        with suppress(psycopg.Error):
            connection.cancel_safe(timeout=5)
    if status in (TransactionStatus.ACTIVE, TransactionStatus.UNKNOWN):
        connections[using].close()


def _outage(error: Exception, work: Work) -> str | None:
    """Return the kind of outage that `error` indicates: "code", "broker", "payloads", "database", or None if none."""
    if isinstance(error, ImportError):  # a module is missing in this release
        return "code"
    if isinstance(error, BrokerAway):
        return "broker"
    if work.has_started:
        return None
    # Before the handler starts, only the payload store can be so slow that the watchdog raises StoodStill.
    if isinstance(error, StoreUnreachable | StoodStill):
        return "payloads"
    return "database" if isinstance(error, OperationalError | InterfaceError) else None


def _quarantine(work: Work, fault: NotUnderstood) -> ClaimOutcome:
    if work.has_begun or earlier_effect_possible(work):
        return write(work, Write(Verb.PARK, work.claim, f"ambiguous:{fault.reason}"))
    return write(work, Write(Verb.QUARANTINE, work.claim, fault.reason, detail=fault.detail))
