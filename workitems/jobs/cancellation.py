"""Cancelling of jobs that have never begun, on the application's own database connection."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from fencewatch.workitems.conf import options
from fencewatch.workitems.db import stand_in
from fencewatch.workitems.identifiers import check_operation_id
from fencewatch.workitems.jobs import routes
from fencewatch.workitems.jobs.producer import ask, present_tenant
from fencewatch.workitems.states import State

_CANCEL = "SELECT outcome, state FROM fencewatch.cancel_job(%b::text, %b::text, %b::text, %b::text[])"


@dataclass(frozen=True, kw_only=True, slots=True)
class Cancellation:
    """The result of `Job.cancel`. It is true only if the job is cancelled: it has never begun, and never will.

    `outcome` is then `applied`, or `replay` if an earlier call cancelled it. With any other outcome, nothing changed.
    `too_late`: a worker holds the item, or it has begun or finished.
    `in_doubt`: it may have acted without a record, for example before a failover.
    `no_such_item`: nothing was enqueued with this key.
    `busy`: another transaction has kept the item locked for about five seconds.
    `state` is the item's state, if one was found.
    """

    outcome: Literal["applied", "replay", "too_late", "in_doubt", "no_such_item", "busy"]
    state: State | None

    def __bool__(self) -> bool:
        return self.outcome in ("applied", "replay")


def cancel(names: Sequence[str], *, key: str, tenant: str | None) -> Cancellation:
    """Cancel an item of the job type with these `names`, the present one first. See `Job.cancel`."""
    job_type, *former = names
    check_operation_id(f"{job_type}/{key}")
    tenant = present_tenant(tenant)
    if queue := stand_in.current():
        rows = [queue.cancel(tenant, job_type, key)]
    else:
        rows = routes.send(
            tenant, lambda alias: ask(_CANCEL, [tenant, job_type, key, former], using=alias), using=options.DATABASE
        )
    ((outcome, state),) = rows
    return Cancellation(outcome=outcome, state=state and State(state))
