"""An item's timeline: its claims, lookups, requests and other changes in one order."""

import datetime
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import groupby

from fencewatch.workitems.queries.approvals.approval_requests import Request
from fencewatch.workitems.queries.work.follow_ups import Line
from fencewatch.workitems.queries.work.history import ClaimEpisode, Event
from fencewatch.workitems.queries.work.item import Item
from fencewatch.workitems.queries.work.reconcile_runs import Run
from fencewatch.workitems.states import State, Verdict

UNFOLDED = 5  # entries
_OF_CLAIM = ("claim", "takeover", "begin")
_ENDS_CLAIM = ("complete", "fail", "release", "park", "quarantine", "sweep")  # a decision is an entry of its own


@dataclass(frozen=True, kw_only=True)
class Entry:
    """One claim, run, request or line of the history. It lasts from `at` to `until`, or is a moment if they are equal."""

    at: datetime.datetime
    until: datetime.datetime
    claim: ClaimEpisode | None = None
    run: Run | None = None
    repeats: Sequence[Run] = ()  # the scheduled tries just before `run` that could not tell either
    request: Request | None = None
    lines: Sequence[Line] = ()  # the part of the history that it stands for, newest first

    @property
    def line(self) -> Line | None:
        """Its newest line of the history."""
        return self.lines[0] if self.lines else None

    @property
    def new_state(self) -> str:
        """The state to which it moved the item, or "" if there is none or its own name says so."""
        event = self.line.event if self.line else None
        if event is None or event.state_before == event.state_after or event.verb == "enqueue":
            return ""
        return "" if self.claim and event.state_after == State.CLAIMED else event.shown_state


@dataclass(frozen=True)
class Timeline:
    """An item's entries, newest first: those that a page shows at once, and those that it folds."""

    newest: Sequence[Entry]
    earlier: Sequence[Entry]

    @cached_property
    def span(self) -> tuple[datetime.datetime, datetime.datetime]:
        """The start of the oldest entry, and the latest end."""
        entries = [*self.newest, *self.earlier]
        return entries[-1].at, max(entry.until for entry in entries)


def timeline(item: Item, *, is_older_page: bool = False) -> Timeline:
    """Return an item's timeline. A page of older changes has only the history's own lines, and folds none."""
    spans = [] if is_older_page else list(_spans(item))
    if item.older_events:
        spans = [span for span in spans if span.until >= item.lines[-1].first.at]
    taken = {line.event.event_id for span in spans for line in span.lines}
    rest = [line for line in item.lines if line.event.event_id not in taken]
    entries = [*spans, *(Entry(at=line.first.at, until=line.event.at, lines=[line]) for line in rest)]
    entries = _with_tries_joined(sorted(entries, key=lambda entry: entry.at, reverse=True))
    return Timeline(entries, ()) if is_older_page else Timeline(entries[:UNFOLDED], entries[UNFOLDED:])


def _with_tries_joined(entries: Sequence[Entry]) -> list[Entry]:
    """Join scheduled lookups in a row that could not tell, so that an outage's tries do not hide the claims."""
    found: list[Entry] = []
    for is_try, group in groupby(entries, key=_is_try_in_vain):
        first, *rest = same = list(group)
        found += [replace(first, at=same[-1].at, repeats=[one.run for one in rest if one.run])] if is_try else same
    return found


def _is_try_in_vain(entry: Entry) -> bool:
    run = entry.run
    return bool(run and run.verdict == Verdict.CANNOT_TELL and run.started_by is None and not run.purpose)


def _spans(item: Item) -> Iterator[Entry]:
    for claim in item.claims:
        lines = [line for line in item.lines if _is_of_claim(line, claim)]
        yield Entry(at=claim.claimed_at, until=claim.ended_at or item.at, claim=claim, lines=lines)
    for run in item.runs:
        lines = [line for line in item.lines if _is_of_run(line.event, run)]
        until = run.ended_at or min(run.expires_at, item.at)
        yield Entry(at=run.started_at, until=max(until, run.started_at), run=run, lines=lines)
    for request in item.requests:
        yield Entry(
            at=request.requested_at, until=request.ended_at or min(request.expires_at, item.at), request=request
        )


def _is_of_claim(line: Line, claim: ClaimEpisode) -> bool:
    event = line.event
    if event.fence != claim.fence:  # only a decision, or a restore, ends a claim under a new fence
        return False
    return bool(line.follow_ups) or event.verb in (*_OF_CLAIM, *_ENDS_CLAIM)


def _is_of_run(event: Event, run: Run) -> bool:
    if event.verb not in ("reconcile", "verdict"):
        return False
    if isinstance(event.detail, dict) and "run" in event.detail:
        return bool(event.detail["run"] == run.run_id)
    return event.fence == run.fence and event.state_before in (State.UNKNOWN, State.QUARANTINED) and not run.purpose
