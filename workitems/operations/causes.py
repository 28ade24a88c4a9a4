"""The actions that assign a cause (a group of items with the same problem) to a user, and unassign it."""

from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.operations.actions import ActionResult, submit_action


def take(
    job_type: str,
    *,
    state: str,
    because: str,
    fault: str,
    note: str,
    later: int,
    token: UUID | None,
    using: str = DASHBOARD,
) -> ActionResult:
    """Assign a cause on the overview to this user.

    `later` snoozes the cause: it moves to the end of the overview for that many hours (0 for no snooze).
    """
    given = {"state": state, "because": because, "fault": fault, "note": note, "later": later}
    return submit_action("take", subject=job_type, given=given, reason=None, token=token, using=using)


def leave(
    job_type: str, *, state: str, because: str, fault: str, token: UUID | None, using: str = DASHBOARD
) -> ActionResult:
    """Remove this user's assignment to a cause."""
    given = {"state": state, "because": because, "fault": fault}
    return submit_action("leave", subject=job_type, given=given, reason=None, token=token, using=using)
