"""Pauses of job types, set and ended as a user does."""

from typing import Any
from uuid import uuid4

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.operations import actions
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.queries.job_types.holds import in_force
from tests.factories.actions import WHY
from tests.factories.items import JOB_TYPE

AS_IT_IS: Any = object()


def digest_of_tenant(tenant_id: str) -> bytes:
    return bytes(fetch_value("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [tenant_id], using="owner"))


def pause(user: Any, tenant_id: str | None, job_type: str = JOB_TYPE, **given: Any) -> ActionResult:
    """Pause a job type for one tenant, or with None for all."""
    tenant = tenant_id and digest_of_tenant(tenant_id)
    given = {"seen_until": None, "hours": 4, "reason": WHY, "token": uuid4(), "tenant": tenant} | given
    with operator_context(user.pk, writes=True):
        return actions.hold(job_type, **given)


def resume(user: Any, tenant_id: str, job_type: str = JOB_TYPE, *, seen_until: Any = AS_IT_IS) -> ActionResult:
    tenant = digest_of_tenant(tenant_id)
    with operator_context(user.pk, writes=True):
        if seen_until is AS_IT_IS:
            (seen_until,) = (
                one.until for one in in_force().of_tenants if (one.job_type, one.tenant) == (job_type, tenant)
            )
        return actions.release_hold(job_type, seen_until=seen_until, reason=WHY, token=uuid4(), tenant=tenant)
