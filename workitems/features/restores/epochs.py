"""Epochs, the periods between restores or moves of the database. Starting one resumes work. See epochs.sql."""

import json
from collections.abc import Sequence
from dataclasses import dataclass, fields
from datetime import datetime
from typing import Literal

from django.utils.module_loading import import_string

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.db.restore.mark_file import MarkFile
from fencewatch.workitems.db.statements import execute, fetch_row, fetch_value

type Kind = Literal["first", "lossy", "proved", "claimed"]

RESEND_HOURS = 24.0
# Import paths of the functions by which other packages repair their data. They run in the transaction that starts an
# epoch, and so before any claim. Each takes `using` and `epoch`, and returns lines to print. An error rolls everything
# back.
STEPS: tuple[str, ...] = (
    "fencewatch.workitems.features.audit.new_epoch.step",
    "fencewatch.workitems.features.cluster.moving.restore.learn",
    "fencewatch.workitems.features.restores.batches.pause",
)
_UNPROVED = {
    "no_mark": "there is no high-water mark of this database here",
    "copied": "the file of high-water marks is a copy, and may be as old as the backup",
    "differs": "the high-water mark and the database are not at the same point",
    "other_hosts": "workers on other hosts, with marks of their own, have run in the last day",
    "foreign_workers": "work waits for foreign workers, which keep no high-water mark",
}


@dataclass(frozen=True, kw_only=True)
class Epoch:
    """An epoch: the period from one restore or move of the database to the next."""

    number: int
    kind: Kind
    started_at: datetime
    from_timeline: int
    first_timeline: int
    lost_since: datetime | None  # with `lost_until`, the time span whose data the restore lost
    lost_until: datetime | None
    resend_until: datetime | None


def current(*, using: str = "owner") -> Epoch:
    """Return the current epoch, the period since the database was created or last restored or moved."""
    names = [one.name for one in fields(Epoch)]
    row = fetch_row(f"SELECT {', '.join(names)} FROM fencewatch.epoch ORDER BY number DESC LIMIT 1", using=using)  # noqa: S608
    return Epoch(**dict(zip(names, row, strict=True)))


def began_on_this_server(*, using: str = "owner") -> bool:
    """Return whether `fencewatch restored` has started a new epoch since the PostgreSQL server last started."""
    query = "SELECT EXISTS (SELECT FROM fencewatch.epoch WHERE number > 1 AND started_at > pg_postmaster_start_time())"
    return bool(fetch_value(query, using=using))


def why_unproved(*, using: str = "owner") -> str:
    """Return why it cannot be proved that a restored or moved database lost no work, or "" if it can.

    The proof compares the database with the last position recorded in this host's high-water mark file.
    """
    file = MarkFile(fetch_value("SELECT installation FROM fencewatch.this_run()", using=using) or "", creates=False)
    if not file.marks or not file.is_original:
        return _UNPROVED["copied" if file.marks else "no_mark"]
    newest = json.dumps(max(file.marks, key=lambda mark: mark.at)._asdict())
    why = fetch_value("SELECT fencewatch.why_unproved(%s::jsonb, %s)", [newest, file.host], using=using)
    return _UNPROVED.get(why, "")


def start(
    *,
    kind: Kind,
    after: int | None = None,
    resend_hours: float = RESEND_HOURS,
    lost_since: datetime | None = None,
    reason: str = "",
    without: Sequence[str] = (),
    using: str = "owner",
) -> tuple[Epoch, list[str]]:
    """Resume work after a restore: start a new epoch and run STEPS. Return the epoch and the steps' lines to print.

    `after` is the previous epoch's number (default: the current one). Raises IntegrityError if the next one exists.
    `kind` says whether data was lost, and `lost_since` from when.
    For the next `resend_hours` hours, new operations are treated as possible repeats of lost operations.
    The steps do not query the shards named in `without`.
    """
    with audit_context(reason=reason, using=using):
        execute(
            "SELECT fencewatch.start_epoch(%s, %s, make_interval(secs => %s), %s)",
            [after or current(using=using).number, kind, resend_hours * 3600, lost_since],
            using=using,
        )
        execute("SELECT set_config('fencewatch.without', %s, true)", [" ".join(without)], using=using)
        epoch = current(using=using)
        lines = [line for step in STEPS for line in import_string(step)(using=using, epoch=epoch)]
    marks.check_in(using=using, force=True)  # so the next restore is detected even if no worker has run yet
    return epoch, lines


def suspend(*, reason: str = "", using: str = "owner") -> None:
    """Suspend the database, so that no work runs until `fencewatch restored` resumes it."""
    with audit_context(reason=reason, using=using):
        execute("SELECT fencewatch.suspend('by_hand')", using=using)


def end_resend_period(*, reason: str = "", using: str = "owner") -> bool:
    """Stop treating new operations as possible repeats of work lost in a restore. Return False if already stopped."""
    with audit_context(reason=reason, using=using):
        return bool(fetch_value("SELECT fencewatch.end_resend_period()", using=using))
