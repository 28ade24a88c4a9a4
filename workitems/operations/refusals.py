"""Mark refused messages and conflicts as seen. The database decides and answers, as in `actions`."""

from datetime import datetime
from uuid import UUID

from fencewatch.workitems.operations.actions import ActionResult, press


def see_to(
    tenant: bytes | None,
    *,
    job_type: str,
    source: str | None,
    reason: str,
    shown: int,
    shown_until: datetime | None,
    token: UUID | None,
    using: str = "default",
) -> ActionResult:
    """Mark the refused messages of one line as seen; or its conflicts at enqueue, if `source` is None.

    It marks at most `shown` of them, and none that came after `shown_until`.
    """
    given = {
        "tenant": None if tenant is None else tenant.hex(),
        "source": source,
        "reason": reason,
        "shown": shown,
        "shown_until": shown_until,
    }
    return press("see_to", subject=job_type, given=given, reason=None, token=token, using=using)
