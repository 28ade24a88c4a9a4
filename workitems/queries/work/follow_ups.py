"""Follow-ups: claims that only poll the provider about a pending item. The history collapses consecutive ones."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Any

from fencewatch.workitems.queries.work.history import ClaimEpisode, Event
from fencewatch.workitems.states import PENDING, RATE_LIMITED, RETRY, State


@dataclass(frozen=True, kw_only=True)
class Line:
    """One line of an item's history: a single event, or consecutive polls that found the item still pending.

    `event` is the line's newest event and `first` its oldest. `is_withdrawn` marks a `begin` stamp that the worker
    later withdrew, being certain that it had not acted.
    """

    event: Event
    first: Event
    follow_ups: int = 0
    evidence: Any = None
    is_withdrawn: bool = False


def marked(claims: Sequence[ClaimEpisode], events: Sequence[Event], item: Any) -> list[ClaimEpisode]:
    """Return an item's claims, flagging those that only polled the provider or whose worker withdrew its `begin` stamp.

    `claims` and `events` must be sorted newest first.
    """
    fences = _follow_ups(events, item.pending_since)
    return [replace(one, follow_ups=int(one.fence in fences), is_withdrawn=_is_withdrawn(one, item)) for one in claims]


def folded(claims: Sequence[ClaimEpisode]) -> tuple[ClaimEpisode, ...]:
    """Merge consecutive claims that only polled a still pending item into one entry. Pass the result of `marked`."""
    found: list[ClaimEpisode] = []
    for is_run, group in groupby(claims, key=_changed_nothing):
        run = list(group)
        found += [replace(run[0], claimed_at=run[-1].claimed_at, follow_ups=len(run))] if is_run else run
    return tuple(found)


def lines_of(events: Sequence[Event], claims: Sequence[ClaimEpisode], *, folds: bool) -> list[Line]:
    """Turn an item's events into history lines, both newest first. With `folds`, repeated polls share one line."""
    # `claims` must come from `marked`.
    quiet = {claim.fence for claim in claims if folds and _changed_nothing(claim)}
    withdrawn = {claim.fence for claim in claims if claim.is_withdrawn}
    found: list[Line] = []
    for is_run, group in groupby(events, key=lambda event: event.fence in quiet and not event.is_late):
        run = list(group)
        if is_run:
            evidence = next((event.evidence for event in run if event.evidence), None)
            found.append(Line(event=run[0], first=run[-1], follow_ups=len({e.fence for e in run}), evidence=evidence))
        else:
            found += [
                Line(event=e, first=e, evidence=e.evidence, is_withdrawn=e.verb == "begin" and e.fence in withdrawn)
                for e in run
            ]
    return found


def _follow_ups(events: Sequence[Event], pending_since: datetime.datetime | None) -> set[int]:
    """Return the fences of the claims that were made to poll the provider about a pending item."""
    # Takeovers are excluded, because they mean that a worker was lost.
    fences = set()
    # The events may begin in the middle of a long history.
    is_cut = bool(events) and not events[-1].is_first
    is_pending = is_cut and pending_since is not None and events[-1].at > pending_since
    for event in reversed(events):
        if event.verb == "claim" and is_pending:
            fences.add(event.fence)
        elif event.state_after == State.QUEUED and not event.is_late:
            is_pending = event.state_before != State.UNKNOWN and (is_pending or event.outcome_code == PENDING)
    return fences


def _changed_nothing(claim: ClaimEpisode) -> bool:
    return bool(claim.follow_ups) and claim.ended_by == "release" and claim.outcome_code == PENDING


def _is_withdrawn(claim: ClaimEpisode, item: Any) -> bool:
    """Return whether the worker withdrew this claim's `begin` stamp. A worker does so if it is sure it has not acted.

    No event records a withdrawal, so it is inferred. Either the item's current stamp shows it, or the claim ended in a
    way that the database allows only without a stamp.
    """
    if claim.begun_at is None:
        return False
    if item.effect_fence is None or item.effect_fence < claim.fence:
        return True
    if claim.ended_at is not None and item.first_effect_at is not None and item.first_effect_at > claim.ended_at:
        return True
    return claim.ended_by in ("release", "quarantine") and claim.outcome_code not in (PENDING, RATE_LIMITED, RETRY)
