"""Database restores, as recorded in the audit log.

A `restored` entry gives the period whose data the restore lost. A `seals_lost` entry lists the seals (Merkle
checkpoints) that had been published and were lost. Sealing resumes above their numbers, so none is published twice.
"""

import datetime
import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.audit.checkpoints import Checkpoint

REDO = "permissions granted or revoked, tokens created or revoked, erasures, legal holds, pauses and key rotations"
# A subquery that returns the restore entries as one JSON value, so that the dashboard needs no extra round trip.
AS_JSON = (
    "(SELECT json_agg(json_build_array(e.entry_id, e.at, e.verb, e.subject, l.seal_id) ORDER BY e.at, e.entry_id)::text"
    " FROM fencewatch.audit_entry e LEFT JOIN fencewatch.audit_leaf l USING (entry_id)"
    " WHERE e.entry_id = ANY ((SELECT fencewatch.restore_entries())::bigint[]))"
)


@dataclass(frozen=True, kw_only=True)
class LostSeals:
    """A range of published seals, numbered `first` to `last`, that a database restore removed from the audit log.

    The loss is recorded in an audit entry. `seal_id` is the number of the later seal that includes that entry, if any.
    """

    first: int
    last: int
    since: datetime.datetime  # the time of the first lost seal
    seal_id: int | None

    def covers(self, seal_id: int) -> bool:
        """Return True if this seal number is in the lost range."""
        return self.first <= seal_id <= self.last


@dataclass(frozen=True, kw_only=True)
class Restore:
    """A database restore as the audit log records it: the lost period (None if lossless) and lost published seals."""

    entry_id: int
    at: datetime.datetime
    seal_id: int | None
    epoch: int
    kind: str
    lost_since: datetime.datetime | None
    lost_until: datetime.datetime | None
    lost_seals: list[LostSeals]

    @property
    def since(self) -> datetime.datetime | None:
        """The start of the period whose data was lost: the earliest of `lost_since` and the lost seals' times."""
        return self.lost_since and min([self.lost_since, *(lost.since for lost in self.lost_seals)])

    def explains(self, missing: Checkpoint) -> bool:
        """Return True if this restore lost the published checkpoint `missing`, judging by its seal number or time."""
        # Only entries that are sealed themselves count.
        if self.seal_id is None or self.lost_since is None or self.lost_until is None:
            return False
        if any(lost.covers(missing.seal_id) and (lost.seal_id or 0) > lost.last for lost in self.lost_seals):
            return True
        return missing.sealed_at is not None and self.lost_since <= missing.sealed_at <= self.lost_until

    def sentences(self, lost: Sequence[Checkpoint] = ()) -> list[str]:
        """Describe this restore for `fencewatch audit verify`. `lost` lists the published checkpoints that it lost."""
        head = f"entry {self.entry_id}: epoch {self.epoch} began at {_utc(self.at)}"
        if self.since is None or self.lost_until is None:
            return [f"{head}, after a move or a restore that is recorded as lossless"]
        times = [checkpoint.sealed_at for checkpoint in lost if checkpoint.sealed_at]
        since, until = min([self.since, *times]), max([self.lost_until, *times])
        lines = [
            f"{head}, after a RESTORE: the entries from {_utc(since)} to {_utc(until)} are lost",
            f"  redo what was decided in that period: {REDO}",
        ]
        if lost:
            sealed = f", sealed from {_utc(min(times))} to {_utc(max(times))}" if times else ""
            numbers = [checkpoint.seal_id for checkpoint in lost]
            return [*lines, f"  published and lost: {seal_range(min(numbers), max(numbers))}{sealed}"]
        return lines + [f"  published and lost, says the log: {seal_range(s.first, s.last)}" for s in self.lost_seals]


def read(*, using: str) -> tuple[Restore, ...]:
    """Return the database restores recorded in the audit log, oldest first. `using` must connect as the owner role."""
    return from_json(fetch_value(f"SELECT {AS_JSON}", using=using))


def from_json(text: str | None) -> tuple[Restore, ...]:
    """Parse the result of the SQL subquery `AS_JSON` into database restores, skipping malformed audit entries."""
    return tuple(_restores(json.loads(text or "[]")))


def seal_range(first: int, last: int) -> str:
    """Format a range of seals as `seal 4` or `seals 4 to 9`."""
    return f"seal {first}" if first == last else f"seals {first} to {last}"


def _restores(rows: Iterable[Sequence[Any]]) -> list[Restore]:
    found: list[Restore] = []
    for entry_id, at, verb, subject, seal_id in rows:
        try:
            if verb == "seals_lost":
                first, last = int(subject["first_seal"]), int(subject["last_seal"])
                lost = LostSeals(first=first, last=last, since=_moment(subject["first_sealed_at"]), seal_id=seal_id)
                {restore.epoch: restore for restore in found}[subject["epoch"]].lost_seals.append(lost)
                continue
            since, until = (subject.get(name) and _moment(subject[name]) for name in ("lost_since", "lost_until"))
            restore = Restore(
                entry_id=entry_id,
                at=_moment(at),
                seal_id=seal_id,
                epoch=int(subject["epoch"]),
                kind=str(subject["kind"]),
                lost_since=since or None,
                lost_until=until or None,
                lost_seals=[],
            )
        except AttributeError, LookupError, TypeError, ValueError:
            continue
        found.append(restore)
    return found


def _moment(text: str) -> datetime.datetime:
    return datetime.datetime.fromisoformat(text).astimezone(datetime.UTC)


def _utc(at: datetime.datetime) -> str:
    return f"{at.astimezone(datetime.UTC):%Y-%m-%d %H:%M:%S} UTC"
