"""The logic of `fencewatch restored`: deciding whether a restore may have lost data, and resuming work accordingly."""

from collections.abc import Callable
from datetime import UTC, datetime

from django.db import IntegrityError, OperationalError
from psycopg.errors import LockNotAvailable

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.restores import epochs
from fencewatch.workitems.features.restores.epochs import Epoch, Kind


def resume(
    *,
    reason: str,
    lost: bool,
    nothing_lost: bool,
    since: datetime | None,
    resend_hours: float,
    without: list[str],
    say: Callable[[str], None],
) -> None:
    """Carry out `fencewatch restored` with its options: resume work after a restore if needed, and print with `say`."""
    before = epochs.current()
    suspension = marks.check_in(using="owner", advance=False, force=True)
    is_lost = lost or since is not None
    if suspension == "table_restored":
        with audit_context(reason=reason):
            execute("SELECT fencewatch.resume_mirror()", using="owner")
        if (suspension := marks.check_in(using="owner", advance=False, force=True)) is None:
            say("Actions on the attached table go on. Verdicts, checks and requests from before no longer count.")
            return
    is_mirror = fetch_value("SELECT fencewatch.is_attached()", using="owner")
    if not is_lost and suspension == "awaits_confirmation":
        say(_announcement(before))
    elif not is_lost and suspension is None and (nothing_lost or epochs.began_on_this_server()):
        say(f"Nothing to do: epoch {before.number} runs. With --lost, a new one starts anyway.")
    else:
        kind = "lossy" if is_lost else _kind(suspension, is_claimed=nothing_lost, say=say)
        try:
            epoch, lines = epochs.start(
                kind=kind,
                after=before.number,
                resend_hours=0 if is_mirror else resend_hours,  # no producer sends to a mirror
                lost_since=since,
                reason=" ".join([reason, *(f"(without {one})" for one in without)]).strip(),
                without=without,
            )
        except IntegrityError:
            raise FencewatchError("somebody else has started a new epoch at the same time.") from None
        except OperationalError as error:
            if not isinstance(error.__cause__, LockNotAvailable):
                raise
            raise FencewatchError("an open transaction holds the work table. Nothing has changed. Try again.") from None
        say(_of_mirror(epoch) if is_mirror and kind == "lossy" else _announcement(epoch))
        if kind == "lossy":
            at = fetch_value("SELECT fencewatch.deletion_resumes_at()", using="owner")
            say(
                f"This database deletes nothing before {_shown(at)}. Repeat lost legal holds and retention rules by then."
            )
        for line in lines:
            say(line)


def _kind(suspension: str | None, *, is_claimed: bool, say: Callable[[str], None]) -> Kind:
    if suspension == "other_database":
        if not (why := epochs.why_unproved()):
            return "proved"
        say(f"It is not proved that nothing was lost: {why}.")
    elif suspension in ("went_back", "published_seal"):
        say("The database is behind its high-water mark: it lacks changes that were made.")
    return "claimed" if is_claimed else "lossy"


def _announcement(epoch: Epoch) -> str:
    propose = f"fencewatch failover propose NAME {epoch.from_timeline} {epoch.first_timeline} --reason=… --evidence=…"
    if epoch.kind == "proved":
        text = "The high-water mark proves that no work was lost. Work goes on."
    elif epoch.kind == "claimed":
        text = (
            f"Nothing acts until two users have recorded that nothing was lost:\n  {propose}\n"
            "  fencewatch failover confirm NAME NUMBER --reason=…"
        )
    else:
        text = (
            f"Changes from {_shown(epoch.lost_since)} to {_shown(epoch.lost_until)} may be lost. Work goes on.\n"
            "Open work is looked up at its target before it runs, or becomes unknown and waits for an operator.\n"
            f"So do operations that arrive until {_shown(epoch.resend_until)}. `fencewatch restored --end-resend` ends"
            " that sooner.\nPermissions, tokens, holds and erasures of the lost time must be redone.\n"
            "If a job was added or changed since the backup, restart the workers."
        )
    return f"Epoch {epoch.number} has begun. {text}"


def _of_mirror(epoch: Epoch) -> str:
    return (
        f"Epoch {epoch.number} has begun. Actions go on, and earlier verdicts no longer count.\n"
        f"Audit entries from {_shown(epoch.lost_since)} to {_shown(epoch.lost_until)} may be lost. The attached table"
        " keeps the changes that they recorded.\nUsers, permissions and tokens of the lost time must be redone."
    )


def _shown(moment: datetime | None) -> str:
    return f"{moment.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC" if moment else "?"
