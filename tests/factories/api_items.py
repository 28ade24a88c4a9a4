"""Items to which an action applies, and the body with which the HTTP API performs it."""

from typing import Any

from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import VERBS
from tests.factories.actions import act_on, answer_waiting_run, check_payload_now, form_values
from tests.factories.api_client import Api
from tests.factories.items import JOB_TYPE, enqueue, make_item, make_retrying, row


def ready_for(verb: str, user: Any, tenant: str, operation: str, *, job_type: str = JOB_TYPE) -> str:
    """Make an item to which this action applies, and return its digest."""
    if verb == "run_now":
        return make_retrying(tenant, operation).op_digest.hex()
    state = VERBS[verb].states[-1 if verb == "reveal" else 0]
    if state is State.QUEUED:  # make_item would claim the other queued items too, and raise their fences
        enqueue(tenant, operation, job_type=job_type)
        return row(tenant, operation)["op_digest"].hex()
    claim = make_item(state, tenant, operation, job_type=job_type)
    if verb in ("redrive", "abandon", "verdict"):
        assert act_on(user, "reconcile", claim).outcome == "applied"
        answer_waiting_run("cannot_tell" if verb == "verdict" else "did_not_happen", job_type=job_type)
    if verb == "approve":
        check_payload_now(user, claim.op_digest, tenant, operation, job_type=job_type)
    return claim.op_digest.hex()


def body_for(verb: str, api: Api, digest: str, **changes: str) -> dict[str, Any]:
    """The body of this action on the item as it is now."""
    body = api.seen(digest) | form_values(verb) | changes
    return {name: body[name] for name in ("reason", "field")} if verb == "reveal" else body
