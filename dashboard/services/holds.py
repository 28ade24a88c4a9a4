"""Pausing and resuming a job type, for one tenant or on all shards."""

import datetime
from collections.abc import Mapping
from dataclasses import dataclass, field
from uuid import UUID

from fencewatch.dashboard.services.caller import Caller
from fencewatch.dashboard.services.ownership import of_tenant
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.operations import actions
from fencewatch.workitems.operations.actions import ActionResult

SYNC_SECONDS = 2.0  # per step; a slower shard gets the change from the keeper later


@dataclass(frozen=True, kw_only=True)
class HoldChanged:
    """The result of setting or releasing a hold."""

    answer: ActionResult
    not_reached: Mapping[str, str] = field(default_factory=dict)  # the shards that lack the change, with the cause


def set_hold(
    caller: Caller,
    job_type: str,
    *,
    hours: int | None,
    seen_until: datetime.datetime | None,
    reason: str,
    token: UUID | None,
    tenant: bytes | None = None,
) -> HoldChanged:
    """Pause a job type for `hours`, or resume it with None: for one `tenant`, or else on all shards.

    `seen_until` is the end of that pause as the user saw it.
    """
    with caller.acting(None if tenant is None else of_tenant(tenant)):
        if hours is None:
            answer = actions.release_hold(job_type, seen_until=seen_until, reason=reason, token=token, tenant=tenant)
        else:
            answer = actions.hold(
                job_type, seen_until=seen_until, hours=hours, reason=reason, token=token, tenant=tenant
            )
    if answer.outcome != "applied" or tenant is not None:
        return HoldChanged(answer=answer)
    return HoldChanged(answer=answer, not_reached=metadata_sync.sync(role="accounts", seconds=SYNC_SECONDS))
