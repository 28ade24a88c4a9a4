"""Operator actions on one item, and on a request for a second approver."""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from uuid import UUID, uuid5

from fencewatch.dashboard.people import sources
from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.services.caller import Caller
from fencewatch.dashboard.services.ownership import Locator, of_item, of_request
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.operations import approvals, last_check, last_lookup
from fencewatch.workitems.operations.actions import ActionResult, ExpectedState
from fencewatch.workitems.operations.messages import locked_by_worker
from fencewatch.workitems.operations.perform import (
    NO_INPUTS,
    Inputs,
    explain_refusal,
    perform_action,
    request_second_approval,
)
from fencewatch.workitems.queries.approvals import approval_requests
from fencewatch.workitems.queries.common.cautions import cautions_about
from fencewatch.workitems.queries.work import find
from fencewatch.workitems.queries.work.item import read_item
from fencewatch.workitems.states import State, Target
from fencewatch.workitems.verbs import VERBS
from fencewatch.workitems.verbs.row import Process
from fencewatch.workitems.worker.tasks import ask_on_commit, check_on_commit, wake_on_commit

UNCHECKED_PAYLOAD = "A worker checks the new payload before it runs."
LOOKUP_POLL_SECONDS = 0.2


@dataclass(frozen=True, kw_only=True)
class ActionReport:
    """The result of an action on an item."""

    answer: ActionResult
    message: str = ""  # why it was not applied, or a remark on what was
    request_id: UUID | None = None  # of the request for a second approver that was sent


def perform(
    caller: Caller, verb: str, digest: bytes, expected: ExpectedState, inputs: Inputs = NO_INPUTS
) -> ActionReport:
    """Perform the action `verb` on an item if it is still as `expected`, and wake the processes that follow it up."""

    def act(person: Person) -> ActionReport:
        current = current_digest(person, digest)
        answer = perform_action(verb, current, expected, inputs)
        if answer.outcome != "applied":
            return _not_applied(person, verb, current, answer, inputs)
        _wake_for(verb)
        is_unchecked = "payload" in inputs and not approvals.known_versions(current)
        return ActionReport(answer=answer, message=UNCHECKED_PAYLOAD if is_unchecked else "")

    return _with_last_looks(caller, of_item(digest), act, may_approve=verb == "approve")


def expected_after(first: ActionResult, expected: ExpectedState, verb: str) -> ExpectedState | None:
    """Return what the action `verb` expects if it follows `first`, or None if that has not left the item open to it.

    Its token derives from the first one, so a form that is sent twice repeats neither action.
    """
    state = State.QUARANTINED if verb == "approve" else State.UNKNOWN
    if (first.outcome, first.state_now) != ("applied", state) or not expected.token or first.fence_now is None:
        return None
    token = uuid5(expected.token, verb)
    return ExpectedState(state=state, fence=first.fence_now, reason=expected.reason, token=token)


def perform_or_request(caller: Caller, verb: str, digest: bytes, expected: ExpectedState) -> ActionReport:
    """Perform an action without inputs, or ask a second approver for it if it needs one."""
    with caller.acting(of_item(digest)) as person:
        found = cautions_about([current_digest(person, digest)])
    takes_two = any(verb in one.takes_two for one in found.values())
    return (request_approval if takes_two else perform)(caller, verb, digest, expected)


def perform_each(caller: Caller, verb: str, expected: Mapping[bytes, ExpectedState]) -> list[ActionResult]:
    """Perform an action without inputs on a few items of the current shard, in one transaction."""
    with caller.acting() as person:
        answers = [perform_action(verb, current_digest(person, digest), one) for digest, one in expected.items()]
        _wake_for(verb)
        return answers


def request_approval(
    caller: Caller, verb: str, digest: bytes, expected: ExpectedState, inputs: Inputs = NO_INPUTS
) -> ActionReport:
    """Ask a second approver for the action `verb` on an item. The request lapses if the item changes from `expected`."""
    with caller.acting(of_item(digest)) as person:
        current = current_digest(person, digest)
        answer = request_second_approval(verb, current, expected, inputs)
        if answer.outcome != "applied":
            return _not_applied(person, verb, current, answer, inputs)
        sent = approval_requests.sent_with(expected.token) if expected.token else None
        return ActionReport(answer=answer, request_id=sent.request_id if sent else None)


def decide_request(caller: Caller, request_id: UUID, decision: str, *, reason: str, token: UUID | None) -> ActionResult:
    """Agree to, decline or withdraw a request for a second approver. Agreeing performs the requested action."""

    def act(_: Person) -> ActionReport:
        answer = approvals.decide(request_id, decision, reason=reason, token=token)
        if answer.outcome == "applied":
            wake_on_commit(using=DASHBOARD)
            ask_on_commit()
        return ActionReport(answer=answer)

    return _with_last_looks(caller, of_request(request_id), act, may_approve=decision == "agree").answer


def _with_last_looks(
    caller: Caller, locator: Locator, act: Callable[[Person], ActionReport], *, may_approve: bool
) -> ActionReport:
    """Call `act` in a transaction, and again after each last check or lookup that it starts. No transaction waits."""
    with caller.on_shard_of(locator):
        with caller.acting() as person:
            if may_approve:
                last_check.ask_for()
            report = act(person)
            if check_id := last_check.started_by(report.answer):
                check_on_commit()
            run_id = _started_lookup(report)
        if check_id:
            with _after(caller, lambda: last_check.is_awaited(check_id)) as person:
                last_check.rely_on(check_id)
                report = act(person)
                run_id = _started_lookup(report)
        if run_id:
            with _after(caller, lambda: last_lookup.is_awaited(run_id)) as person:
                last_lookup.rely_on(run_id)
                report = act(person)
        return report


def _started_lookup(report: ActionReport) -> int | None:
    if run_id := last_lookup.started_by(report.answer):
        ask_on_commit()
    return run_id


@contextmanager
def _after(caller: Caller, is_awaited: Callable[[], bool]) -> Iterator[Person]:
    """Open a writable context as soon as nothing is awaited. The database ends the wait."""
    while True:
        _pause()
        with caller.acting() as person:
            if not is_awaited():
                sources.forget_reads()  # a form for another try must not be older than what was awaited
                yield person
                return


def _pause() -> None:
    time.sleep(LOOKUP_POLL_SECONDS)


def current_digest(person: Person, digest: bytes) -> bytes:
    """Return an item's digest after any key rotation. An unknown one stays, for the database to refuse and audit."""
    return find.current_digest(person.scope, digest) or digest


def _not_applied(person: Person, verb: str, digest: bytes, answer: ActionResult, inputs: Inputs) -> ActionReport:
    item = read_item(person.scope, digest) if answer.because == "locked" else None
    if item and item.state is State.CLAIMED and item.facts.target == Target.A:
        return ActionReport(answer=answer, message=locked_by_worker(is_stalled=item.stalled))
    return ActionReport(answer=answer, message=explain_refusal(answer, digest, inputs, verb=verb))


def _wake_for(verb: str) -> None:
    """After the transaction commits, wake the processes, such as workers, that follow up on the action `verb`."""
    wakes = VERBS[verb].wakes
    if wakes is Process.RECONCILERS:
        ask_on_commit()
    elif wakes is Process.CHECKERS:
        check_on_commit()
    elif wakes is Process.WORKERS:
        wake_on_commit(using=DASHBOARD)
