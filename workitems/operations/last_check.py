"""The caller's side of the payload check that comes just before an approval. last_check.sql has the rule."""

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.operations.actions import ActionResult


def ask_for() -> None:
    """Tell an approval in this transaction that its caller will wait for a last check."""
    execute("SELECT set_config('fencewatch.last_check', 'wanted', true)", using=DASHBOARD)


def started_by(answer: ActionResult) -> int | None:
    """Return the id of the check for which an action has to wait, or None. Call it in that action's transaction."""
    if (answer.outcome, answer.because) != ("busy", "check_runs"):
        return None
    return int(fetch_value("SELECT current_setting('fencewatch.last_check')", using=DASHBOARD))


def is_awaited(check_id: int) -> bool:
    """Return whether this check has neither ended nor used up its time."""
    return bool(fetch_value("SELECT fencewatch.is_check_awaited(%s)", [check_id], using=DASHBOARD))


def rely_on(check_id: int) -> None:
    """Let the approval in this transaction go by this check, and start no other."""
    execute("SELECT set_config('fencewatch.last_check', %s, true)", [str(check_id)], using=DASHBOARD)
