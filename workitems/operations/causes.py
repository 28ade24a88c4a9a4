"""Take a cause and give it back. The database decides and answers, as in `actions`."""

from uuid import UUID

from fencewatch.workitems.operations.actions import ActionResult, press


def take(
    job_type: str,
    *,
    state: str,
    because: str,
    fault: str,
    note: str,
    later: int,
    token: UUID | None,
    using: str = "default",
) -> ActionResult:
    """Show colleagues that this person looks after a cause.

    `later`: for how many hours it stands at the end of the overview; 0: not at all.
    """
    given = {"state": state, "because": because, "fault": fault, "note": note, "later": later}
    return press("take", subject=job_type, given=given, reason=None, token=token, using=using)


def leave(
    job_type: str, *, state: str, because: str, fault: str, token: UUID | None, using: str = "default"
) -> ActionResult:
    """Give a cause back."""
    given = {"state": state, "because": because, "fault": fault}
    return press("leave", subject=job_type, given=given, reason=None, token=token, using=using)
