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
    """Record that this user is handling a cause: a group of items with the same problem, as the overview shows it.

    `job_type`, `state`, `because` (the outcome code) and `fault` (the validation error) identify the cause. `later`
    snoozes it: it moves to the end of the overview for that many hours (0 for no snooze).
    """
    given = {"state": state, "because": because, "fault": fault, "note": note, "later": later}
    return submit_action("take", subject=job_type, inputs=given, reason=None, token=token, using=using)


def assign(
    job_type: str,
    *,
    state: str,
    because: str,
    fault: str,
    assignee: str,
    note: str,
    token: UUID | None,
    using: str = DASHBOARD,
) -> ActionResult:
    """Hand a cause over to the colleague with the user id `assignee`. The keeper then notifies the colleague."""
    given = {"state": state, "because": because, "fault": fault, "assignee": assignee, "note": note}
    return submit_action("assign", subject=job_type, inputs=given, reason=None, token=token, using=using)


def leave(
    job_type: str, *, state: str, because: str, fault: str, token: UUID | None, using: str = DASHBOARD
) -> ActionResult:
    """Undo `take` or `assign`: end this user's assignment to a cause, and any hand-over from or to this user."""
    given = {"state": state, "because": because, "fault": fault}
    return submit_action("leave", subject=job_type, inputs=given, reason=None, token=token, using=using)
