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
    """Mark a group of rejected messages as seen, which removes it from the producer teams' inbox page.

    `tenant`, `job_type`, `source` and the rejection's `reason` identify the group; `source=None` means enqueue
    conflicts. Only what the user saw is marked: at most `shown` entries, and none newer than `shown_until`.
    """
    given = {
        "tenant": None if tenant is None else tenant.hex(),
        "source": source,
        "reason": reason,
        "shown": shown,
        "shown_until": shown_until,
    }
    return submit_action("see_to", subject=job_type, inputs=given, reason=None, token=token, using=using)
