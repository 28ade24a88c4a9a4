"""An item's history: its events, and the claims reconstructed from them."""

import datetime
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from fencewatch.workitems.models import WorkEvent
from fencewatch.workitems.queries.common.reading import select
from fencewatch.workitems.states import PENDING, State

EVENTS_SHOWN = 100
LATE = {"late_outcome", "rejected"}  # reports from a worker that lost its claim; they change nothing
_NOT_EVIDENCE = {"by", "run", "lease_until"}
_SOURCES = ("webhook", "reply", "lookup")  # see fencewatch.note_contradiction
EVENTS_READ = 500  # claims are reconstructed from this many recent events


@dataclass(frozen=True, kw_only=True)
class Event:
    """One event in an item's history. For a reconcile, `detail` holds the verdict and evidence."""

    event_id: int
    at: datetime.datetime
    verb: str
    state_before: str | None
    state_after: str
    fence: int
    attempts: int
    worker: str | None
    outcome_code: str | None
    detail: Any

    @property
    def is_first(self) -> bool:
        """True if this event created the item. The history of an item from before an adoption has no such event."""
        return self.verb == "enqueue" or (self.verb == "quarantine" and self.state_before is None)

    @property
    def is_seen(self) -> bool:
        """True if this is what a scan found in a mirrored row. The row changed at some time after the scan before."""
        return self.verb == "seen"

    @property
    def names_former_holder(self) -> bool:
        """True if `worker` held the item before this event: its claim ran until then, or its row had this name."""
        return bool(self.worker) and (self.state_before == State.CLAIMED or self.verb in ("adopt", "seen"))

    @property
    def is_by_webhook(self) -> bool:
        """True if a webhook ended the item or contradicted its outcome."""
        return self.verb == "webhook" or self.contradicted_by == "webhook"

    @property
    def is_by_application(self) -> bool:
        """True if the application cancelled the item."""
        return self.verb == "cancel"

    @property
    def contradicted_by(self) -> str:
        """The source of a report that disagrees with an earlier one: `webhook`, `reply`, `lookup`, or else empty."""
        is_report = self.verb == "late_outcome" and isinstance(self.detail, dict)
        return next((source for source in _SOURCES if is_report and source in self.detail), "")

    @property
    def contradicts_with(self) -> str:
        """The state that such a report names; empty for other events."""
        return str(self.detail[self.contradicted_by]) if self.contradicted_by else ""

    @property
    def by(self) -> int | None:
        """The id of the user who caused the event, or None for an automatic event."""
        return self.detail.get("by") if isinstance(self.detail, dict) else None

    @property
    def shown_state(self) -> str:
        """The resulting state for display, including `pending`, and `closed` if the item was ended on purpose."""
        if self.state_after == State.QUEUED and self.outcome_code == PENDING:
            return PENDING
        is_on_purpose = self.by is not None or self.is_by_application
        return "closed" if self.state_after == State.FAILED_TERMINAL and is_on_purpose else self.state_after

    @property
    def evidence(self) -> Any:
        """The part of the event's `detail` to display, without the user id and internal bookkeeping."""
        if self.is_by_webhook or self.contradicted_by:
            return None
        if not isinstance(self.detail, dict):
            return self.detail
        return {key: value for key, value in self.detail.items() if key not in _NOT_EVIDENCE}

    @property
    def is_late(self) -> bool:
        """True if this event only records a write that a worker attempted after losing its claim, to no effect."""
        return self.verb in LATE

    @property
    def tried(self) -> str:
        """The write, such as `complete`, that a worker attempted after losing its claim; empty for other events."""
        return str(self.detail.get("tried", "")) if self.is_late and isinstance(self.detail, dict) else ""

    @property
    def is_news(self) -> bool:
        """True if a worker that had lost its claim reported an outcome that was not already known."""
        return self.verb == "late_outcome" and bool(self.tried) and "no_news" not in self.detail


@dataclass(frozen=True, kw_only=True)
class ClaimEpisode:
    """One claim of an item, from its start to the event that ended it."""

    fence: int
    worker: str | None
    claimed_at: datetime.datetime
    takeover: bool
    attempt: int
    begun_at: datetime.datetime | None = None
    ended_at: datetime.datetime | None = None
    ended_by: str | None = None
    outcome_code: str | None = None
    follow_ups: int = 0  # how many polls of a pending item this entry represents; 0 for an ordinary claim
    is_withdrawn: bool = False  # the worker withdrew its effect stamp, being certain that it had not acted

    @property
    def is_over(self) -> bool:
        """True if the claim has ended."""
        return self.ended_at is not None

    @property
    def seconds(self) -> float | None:
        """The claim's duration in seconds, or None if it has not ended."""
        return None if self.ended_at is None else max(0.0, (self.ended_at - self.claimed_at).total_seconds())


def history_of(of_item: Any, *, before: int | None) -> tuple[Sequence[Event], Sequence[Event]]:
    """Return an item's newest events, and the events to list: those before the id `before`, or else the newest."""
    newest = _events(of_item, before=None, limit=EVENTS_READ + 1)
    return newest, newest if before is None else _events(of_item, before=before, limit=EVENTS_SHOWN + 1)


def _events(of_item: Any, *, before: int | None, limit: int) -> Sequence[Event]:
    older = "" if before is None else "AND i.event_id < %(before)s"
    rest = f"WHERE i.item_id = %(item)s AND i.tenant_digest = %(tenant)s {older} ORDER BY i.event_id DESC LIMIT {limit}"
    rows = select(WorkEvent, rest, {"item": of_item.item_id, "tenant": of_item.tenant_digest, "before": before})
    return [Event(**{name: getattr(row, name) for name in Event.__dataclass_fields__}) for row in rows]


def claims_of(events: Iterable[Event]) -> tuple[ClaimEpisode, ...]:
    """Reconstruct an item's claims, newest first, from its events, which must be sorted oldest first.

    A claim ends when the item leaves `claimed`, is taken over, or gets a higher fence. Reports from workers that had
    already lost their claim are ignored.
    """
    claims: list[ClaimEpisode] = []
    for event in events:
        if event.verb in LATE:
            continue
        current = claims[-1] if claims and not claims[-1].is_over else None
        if event.verb in {"claim", "takeover"}:
            if current is not None:
                claims[-1] = replace(current, ended_at=event.at, ended_by=event.verb)
            claims.append(
                ClaimEpisode(
                    fence=event.fence,
                    worker=event.worker,
                    claimed_at=event.at,
                    takeover=event.verb == "takeover",
                    attempt=event.attempts,
                )
            )
        elif current is None:
            continue
        elif event.verb == "begin" and event.fence == current.fence:
            claims[-1] = replace(current, begun_at=event.at)
        elif event.state_after != "claimed" or event.fence != current.fence:
            claims[-1] = replace(current, ended_at=event.at, ended_by=event.verb, outcome_code=event.outcome_code)
    return tuple(reversed(claims))
