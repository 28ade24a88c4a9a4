"""The action that marks rejected messages and enqueue conflicts as seen, which removes them from the inbox."""

from datetime import datetime
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.operations.actions import ActionResult, submit_action


def see_to(
    tenant: bytes | None,
    *,
    job_type: str,
    source: str | None,
    reason: str,
    shown: int,
    shown_until: datetime | None,
    token: UUID | None,
    using: str = DASHBOARD,
) -> ActionResult:
    """Mark one inbox line of rejected messages as seen, or of enqueue conflicts if `source` is None.

    At most `shown` entries are marked, and none newer than `shown_until`.
    """
    given = {
        "tenant": None if tenant is None else tenant.hex(),
        "source": source,
        "reason": reason,
        "shown": shown,
        "shown_until": shown_until,
    }
    return submit_action("see_to", subject=job_type, given=given, reason=None, token=token, using=using)
