"""An action on an item with the inputs of its form, inside an open `operator_context`."""

from collections.abc import Mapping
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.jobs.payloads import LIMIT_BYTES
from fencewatch.workitems.operations.actions import ActionResult, ExpectedState, submit_item_action
from fencewatch.workitems.operations.approvals import payload_faults
from fencewatch.workitems.operations.messages import invalid_payload_message, refusal_message
from fencewatch.workitems.text.invisible import misleading_in

type Inputs = Mapping[str, str | int | bytes]
"""The values of an action's inputs, by input name."""
NO_INPUTS: Inputs = {}


def perform_action(
    verb: str, op_digest: bytes, expected: ExpectedState, inputs: Inputs = NO_INPUTS, *, using: str = DASHBOARD
) -> ActionResult:
    """Perform the action `verb` on an item, with its form's `inputs`, if its state and fence are still as `expected`."""
    parts = _split_inputs(op_digest, inputs, using=using)
    return submit_item_action(verb, op_digest, expected, **parts, using=using)


def request_second_approval(
    verb: str, op_digest: bytes, expected: ExpectedState, inputs: Inputs = NO_INPUTS, *, using: str = DASHBOARD
) -> ActionResult:
    """Ask a second user to approve an action. The request lapses if the item's state or fence changes from `expected`."""
    parts = _split_inputs(op_digest, inputs, using=using)
    return submit_item_action("request", op_digest, expected, subject=verb, **parts, using=using)


def explain_refusal(answer: ActionResult, op_digest: bytes, inputs: Inputs, *, verb: str = "") -> str:
    """Return a message saying why an action was refused, with any errors in its submitted payload or operation id."""
    body = inputs.get("payload")
    if answer.because == "payload_unfit" and isinstance(body, bytes) and len(body) <= LIMIT_BYTES:
        return invalid_payload_message(payload_faults(op_digest, body))
    if answer.because == "operation_unfit" and (fault := _problem_with_id(inputs)):
        return f"The new operation id has {fault}. Enter the id alone, or type it again."
    return refusal_message(answer.because, verb=verb)


def _problem_with_id(inputs: Inputs) -> str:
    return misleading_in(str(inputs.get("operation", "")))


def _split_inputs(op_digest: bytes, inputs: Inputs, *, using: str) -> dict[str, Any]:
    """Split an action's inputs into the `inputs`, `body` and `evidence` arguments of `submit_action`.

    Invalid input is not rejected here, because the database must audit the refusal. Instead it is replaced by input
    that the database is sure to refuse: empty bytes for a payload, a space for an operation id.
    """
    rest = dict(inputs)
    body, evidence = rest.pop("payload", None), rest.pop("evidence", None)
    if isinstance(body, bytes) and payload_faults(op_digest, body, using=using):
        body = b""
    if _problem_with_id(inputs):
        rest["operation"] = " "
    return {"inputs": rest, "body": body, "evidence": evidence}
