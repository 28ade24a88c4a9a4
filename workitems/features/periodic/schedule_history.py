"""The schedules that a periodic job has had, and which of their times run or are skipped. It does no I/O.

A time is *owed* if the schedule that was in force at that time has it. It can run if the present schedule has it too.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from itertools import islice
from typing import Any, Self

from fencewatch.workitems.jobs.schedule import LATE, Schedule, key_of

MOST_COMPARED = 200  # bounds the search for a time that two schedules share; an older one is skipped
MOST_COUNTED = 100
_SECOND = timedelta(seconds=1)


class SkipReason(StrEnum):
    """The reason why a scheduled time is not enqueued. The values are stored."""

    MISSED = "missed"
    CHANGED = "changed"
    FAILOVER = "failover"


_EXPLANATIONS: dict[str, str] = {
    SkipReason.MISSED: "no worker ran or the job type was stopped, and only the latest time is caught up",
    SkipReason.CHANGED: "the schedule changed, and only one of the two schedules has that time",
    SkipReason.FAILOVER: "a failover or a restore may have lost that run",
}


@dataclass(frozen=True, kw_only=True, slots=True)
class Skip:
    """Scheduled times that were skipped for one reason."""

    reason: str  # a SkipReason, perhaps of a later release
    first: datetime
    last: datetime
    count: int
    is_exact: bool  # False: there may be more than `count`

    @classmethod
    def of_row(cls, row: Mapping[str, Any]) -> Self:
        """Return the skip that an element of `periodic_job.skipped` describes."""
        first, last = datetime.fromisoformat(row["first"]), datetime.fromisoformat(row["last"])
        return cls(reason=row["reason"], first=first, last=last, count=row["count"], is_exact=row["is_exact"])

    @property
    def row(self) -> dict[str, Any]:
        """Return the skip as an element of `periodic_job.skipped`."""
        times = {"first": key_of(self.first), "last": key_of(self.last)}
        return {"reason": self.reason, "count": self.count, "is_exact": self.is_exact, **times}

    @property
    def explanation(self) -> str:
        """Return the reason as a clause, for the log and the page."""
        return _EXPLANATIONS.get(self.reason, self.reason)


@dataclass(frozen=True, slots=True)
class _Period:
    """A schedule that was in force after `since`, up to and including `until`."""

    schedule: Schedule
    since: datetime
    until: datetime


class ScheduleHistory:
    """A job's present schedule and the earlier ones, up to the moment `now`."""

    def __init__(self, present: Schedule, changes: Sequence[Mapping[str, str]], *, now: datetime) -> None:
        """Read `changes` as `fencewatch.schedule_histories` returns them. The last is the start of `present`."""
        self._present, self._now = Schedule(cron=present.cron, timezone=present.timezone), now
        self._periods: list[_Period] = []  # newest first
        until = now
        for number, change in enumerate(reversed(changes)):
            since = datetime.fromisoformat(change["since"])
            schedule = Schedule(cron=change["cron"], timezone=change["timezone"]) if number else self._present
            if self._periods and self._periods[-1].schedule == schedule:  # a rename, or other tenants
                until = self._periods.pop().until
            self._periods.append(_Period(schedule, since, until))
            until = min(since, until)

    def due(self, *, after: datetime | None) -> list[datetime]:
        """Return the times to enqueue: of those that can run, all that are at most LATE, or else the latest."""
        recent = self._now - LATE
        times = sorted(
            time
            for period in self._since(max(recent, after or recent))
            for time in period.schedule.between(since=period.since, until=period.until)
            if self._present.has(time)
        )
        return times or list(filter(None, [self.latest(after=after)]))

    def latest(self, *, after: datetime | None) -> datetime | None:
        """Return the latest time that can run, or None."""
        for period in self._since(after):
            until = period.until
            for _ in range(MOST_COMPARED):
                ours = self._present.latest(since=period.since, until=until)
                theirs = ours and period.schedule.latest(since=period.since, until=ours)
                if theirs is None:
                    break
                if theirs == ours:
                    return ours
                until = theirs
        return None

    def left_out(self, *, after: datetime | None, due: Collection[datetime]) -> tuple[list[datetime], bool]:
        """Return the times to report if only `due` run, oldest first, and whether the list is complete.

        Of very many, it has the first and the latest MOST_COUNTED.
        """
        periods = list(self._since(after))
        times = list(islice((time for time in _owed(periods) if time not in due), MOST_COUNTED + 1))
        is_complete = len(times) <= MOST_COUNTED
        if not is_complete:
            firsts = (one.schedule.between(since=one.since, until=one.until) for one in reversed(periods))
            times[-1] = next(time for some in firsts for time in some if time not in due)
        times += filter(None, [self._jumped_over(periods)])
        return sorted(times), is_complete

    def is_shared(self, time: datetime) -> bool:
        """Return whether both the present schedule and the one that was in force at `time` have it."""
        return self._present.has(time) and any(
            period.since < time <= period.until and period.schedule.has(time) for period in self._since(time - _SECOND)
        )

    def _jumped_over(self, periods: Sequence[_Period]) -> datetime | None:
        """Return the present schedule's last time before its start, if the change has cost the job a run.

        Moving a daily job from 07:00 to 06:00 at 06:30 loses that day's run, although neither time was owed.
        """
        if len(periods) < 2:
            return None
        changed_at = periods[0].since
        dropped = periods[1].schedule.next_after(changed_at)
        following = self._present.next_after(changed_at)
        if dropped is None or (following is not None and following <= dropped):
            return None
        return self._present.latest(since=next(_owed(periods[1:]), periods[-1].since), until=changed_at)

    def _since(self, after: datetime | None) -> Iterator[_Period]:
        """Yield the parts of the periods that lie after a moment, newest first."""
        for period in self._periods:
            since = max(period.since, after or period.since)
            if since < period.until and period.schedule.is_readable:
                yield _Period(period.schedule, since, period.until)


def _owed(periods: Sequence[_Period]) -> Iterator[datetime]:
    """Yield the times of the periods, newest first."""
    for period in periods:
        until = period.until
        while time := period.schedule.latest(since=period.since, until=until):
            yield time
            until = time - _SECOND
