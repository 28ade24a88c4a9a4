"""Use a verb on an item, with whatever input it takes, from a page or the command line. The database decides."""

from collections.abc import Mapping
from typing import Any

from fencewatch.workitems.jobs.payloads import LIMIT_BYTES
from fencewatch.workitems.operations.actions import ActionResult, ExpectedState, press_on_item
from fencewatch.workitems.operations.approvals import payload_faults
from fencewatch.workitems.operations.messages import refusal_message, unfit
from fencewatch.workitems.text.invisible import misleading_in
from fencewatch.workitems.verbs import VERBS
from fencewatch.workitems.verbs.row import Process
from fencewatch.workitems.worker.tasks import ask_on_commit, check_on_commit, wake_on_commit

type Given = Mapping[str, str | int | bytes]
"""What the inputs of a verb hold, by name."""
NOTHING: Given = {}


def perform_action(
    verb: str,
    op_digest: bytes,
    seen: ExpectedState,
    given: Given = NOTHING,
    *,
    using: str = "default",
) -> ActionResult:
    """Use a verb on the item as the person saw it."""
    parts = _parts(op_digest, given, using=using)
    return press_on_item(verb, op_digest, seen, **parts, using=using)


def request_agreement(
    verb: str,
    op_digest: bytes,
    seen: ExpectedState,
    given: Given = NOTHING,
    *,
    using: str = "default",
) -> ActionResult:
    """Ask another person to agree to a verb that takes two. It will act only on exactly what `seen` says."""
    parts = _parts(op_digest, given, using=using)
    return press_on_item("request", op_digest, seen, subject=verb, **parts, using=using)


def wake_for(verb: str) -> None:
    """Wake the processes that have something to do now that the verb was applied."""
    wakes = VERBS[verb].wakes
    if wakes is Process.RECONCILERS:
        ask_on_commit()
    elif wakes is Process.CHECKERS:
        check_on_commit()
    elif wakes is Process.WORKERS:
        wake_on_commit(using="default")


def because_of(answer: ActionResult, op_digest: bytes, given: Given) -> str:
    """Why nothing was done, in words. For a new payload or operation id, also what is wrong with it."""
    body = given.get("payload")
    if answer.because == "payload_unfit" and isinstance(body, bytes) and len(body) <= LIMIT_BYTES:
        return unfit(payload_faults(op_digest, body))
    if answer.because == "operation_unfit" and (fault := _fault_of_id(given)):
        return f"The new operation id has {fault}. Enter the id alone, or type it again."
    return refusal_message(answer.because)


def _fault_of_id(given: Given) -> str:
    return misleading_in(str(given.get("operation", "")))


def _parts(op_digest: bytes, given: Given, *, using: str) -> dict[str, Any]:
    """Split the input into a payload, evidence and the rest, as `press` takes them.

    A payload with faults becomes no bytes, and such an id a space: the database then refuses it, and writes an audit
    entry.
    """
    rest = dict(given)
    body, evidence = rest.pop("payload", None), rest.pop("evidence", None)
    if isinstance(body, bytes) and payload_faults(op_digest, body, using=using):
        body = b""
    if _fault_of_id(given):
        rest["operation"] = " "
    return {"given": rest, "body": body, "evidence": evidence}
