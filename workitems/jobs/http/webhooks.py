"""Settling of jobs from provider webhooks, on the application's own database connection."""

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from fencewatch.workitems.conf import options
from fencewatch.workitems.db import stand_in
from fencewatch.workitems.errors import BadItem
from fencewatch.workitems.identifiers import check_operation_id
from fencewatch.workitems.jobs import routes
from fencewatch.workitems.jobs.producer import ask, present_tenant
from fencewatch.workitems.jobs.references import CHARS
from fencewatch.workitems.jobs.work import is_code
from fencewatch.workitems.states import State

log = logging.getLogger(__name__)

_SETTLE = (
    "SELECT outcome, because, state"
    " FROM fencewatch.settle_job(%b::text, %b::text, %b::text, %b::text, %b::text, %b::text, %b::text[])"
)
_ENDS = {
    "succeeded": (State.SUCCEEDED, "settled_by_webhook"),
    "failed": (State.FAILED_TERMINAL, "refused_by_webhook"),
}


@dataclass(frozen=True, kw_only=True, slots=True)
class Settled:
    """The result of `Job.settle`, which applies a provider's webhook. `state` is the item's state, if one was found.

    `outcome` is `applied` if this call finished the item, so that the rest of its job does not run, and `replay` if the
    item had already finished that way.
    `kept`: no item has this provider reference yet, or the rest of the job is running. The webhook applies if an item
    gets the reference within a week, or when that run ends.
    `refused`: nothing changed. `because` is then `ambiguous`, `no_such_item`, `not_sent` or `contradicts` (the item
    already has another outcome).
    """

    outcome: Literal["applied", "replay", "kept", "refused"]
    because: str | None
    state: State | None


def settle(
    names: Sequence[str], result: str, *, key: str | None, reference: str | None, tenant: str | None, code: str | None
) -> Settled:
    """Apply a webhook's result to an item of the job type with these `names`, the present one first. See `Job.settle`."""
    job_type, *former = names
    report = checked_report(result, key=key, reference=reference, code=code)
    tenant = present_tenant(tenant)
    arguments = [tenant, job_type, *report]
    if queue := stand_in.current():
        rows = [queue.settle(*arguments)]
    else:
        rows = routes.send(
            tenant, lambda alias: ask(_SETTLE, [*arguments, former], using=alias), using=options.DATABASE
        )
    ((outcome, because, state_now),) = rows
    if because:
        log.warning("a webhook for %s was refused: %s", job_type, because)
    return Settled(outcome=outcome, because=because, state=state_now and State(state_now))


def checked_report(
    result: str, *, key: str | None, reference: str | None, code: str | None
) -> tuple[str | None, str | None, str, str]:
    """Validate a webhook's report, and return its key, reference, state and outcome code. Raises BadItem."""
    if result not in _ENDS:
        raise BadItem('a webhook settles a job as "succeeded" or "failed".')
    if not (key or reference):
        raise BadItem("name the job by its key or by the provider's reference.")
    if code is not None and not is_code(code):
        raise BadItem("an outcome code is 1 to 100 characters of A-Z, a-z, 0-9 and _.:-, and names no person or item.")
    key, reference = (str(given) if given else None for given in (key, reference))
    if key is not None:
        check_operation_id(key)
    if reference is not None and not (reference.isprintable() and len(reference) <= CHARS):
        raise BadItem(f"a reference is text of 1 to {CHARS} printable characters.")
    state, usual_code = _ENDS[result]
    return key, reference, str(state), code or usual_code
