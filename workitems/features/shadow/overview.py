"""The dashboard's data from `fencewatch shadow`: each Celery application, its tasks, and repeated or lost runs."""

import datetime
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.features.shadow.facts import Facts, warning
from fencewatch.workitems.models import ShadowApplication, ShadowFinding, ShadowPeriod, ShadowTask

GAP = datetime.timedelta(minutes=1)  # as in `fencewatch.shadow_clean_since`
SHOWN_TASKS = 20
SHOWN_OF_TASK = 3
SHOWN_CLEAN = 200
ENDS = {
    "succeeded": "succeeded",
    "failed": "failed",
    "retried": "ended with a retry",
    "stopped": "was stopped",
    "unseen": "ended without an event",
    "gone": "its worker ended in the middle",
    "put_back": "Celery put it back",
    None: "no end seen",
}


@dataclass(frozen=True, kw_only=True)
class Bar:
    """One run of a Celery task, drawn as a bar on a timeline. `start` and `width` are percentages of the timeline."""

    worker: str
    began_at: datetime.datetime
    seconds: float | None
    ended: str
    start: float
    width: float


@dataclass(frozen=True, kw_only=True)
class ShownFinding:
    """A Celery task id that ran twice or was lost, as the dashboard shows it."""

    label: str
    found_at: datetime.datetime
    what: str
    because: str
    bars: tuple[Bar, ...]


@dataclass(frozen=True, kw_only=True)
class Task:
    """A Celery task's statistics, as the dashboard shows them.

    `clean_since` is the time since which it has been observed without a repeated or lost run. It is None unless
    `fencewatch shadow` is running and has seen the task since its last interruption.
    """

    seen: ShadowTask
    clean_since: datetime.datetime | None
    warning: str
    happened: tuple[ShownFinding, ...]

    @property
    def went_wrong(self) -> int:
        """The number of this Celery task's ids that ran twice or were lost."""
        return self.seen.ran_twice + self.seen.lost


@dataclass(frozen=True, kw_only=True)
class Application:
    """A Celery application that `fencewatch shadow` has observed, as the dashboard shows it."""

    name: str
    facts: Facts
    reported_at: datetime.datetime
    watched_since: datetime.datetime | None  # None unless `fencewatch shadow` is running
    gap: tuple[datetime.datetime, datetime.datetime] | None  # the latest interruption of the observation
    tasks: tuple[Task, ...]

    @property
    def wrong(self) -> tuple[Task, ...]:
        """The Celery tasks that have run twice or been lost."""
        return tuple(task for task in self.tasks if task.happened)


def applications(*, at: datetime.datetime) -> tuple[Application, ...]:
    """Return up to 20 Celery applications that `fencewatch shadow` has seen. Those still observed come first."""
    found = [_application(row, at=at) for row in ShadowApplication.objects.order_by("application")[:20]]
    return tuple(sorted(found, key=lambda application: application.watched_since is None))


def _application(row: ShadowApplication, *, at: datetime.datetime) -> Application:
    facts = Facts.read(row.facts)
    periods = list(ShadowPeriod.objects.filter(application=row.application).order_by("-began_at")[:2])
    now = periods[0] if periods and periods[0].watched_until > at - GAP else None
    watched_since = now.began_at if now else None
    tasks = ShadowTask.objects.filter(application=row.application)
    wrong = tasks.exclude(last_finding_at=None).order_by("-last_finding_at", "task")[:SHOWN_TASKS]
    clean = tasks.filter(last_finding_at=None).order_by("task")[:SHOWN_CLEAN]
    return Application(
        name=row.application,
        facts=facts,
        reported_at=row.reported_at,
        watched_since=watched_since,
        gap=(periods[1].watched_until, periods[0].began_at) if len(periods) > 1 else None,
        tasks=tuple(_task(task, facts=facts, watched_since=watched_since) for task in (*wrong, *clean)),
    )


def _task(seen: ShadowTask, *, facts: Facts, watched_since: datetime.datetime | None) -> Task:
    is_watched = watched_since is not None and seen.watched_since >= watched_since
    happened: Sequence[ShadowFinding] = ()
    if seen.last_finding_at:
        of_task = ShadowFinding.objects.filter(application=seen.application, task=seen.task)
        happened = list(of_task.order_by("-found_at")[:SHOWN_OF_TASK])
    return Task(
        seen=seen,
        clean_since=max(seen.watched_since, seen.last_finding_at or seen.watched_since) if is_watched else None,
        warning="" if happened else warning(facts, longest_held=seen.longest_held),
        happened=tuple(map(_happened, happened)),
    )


def _happened(finding: ShadowFinding) -> ShownFinding:
    return ShownFinding(
        label=finding.label,
        found_at=finding.found_at,
        what=_what(finding),
        because=finding.because,
        bars=tuple(_bars(finding.runs)),
    )


def _what(finding: ShadowFinding) -> str:
    if finding.lost:
        return "Was lost"
    times = "twice" if len(finding.runs) == 2 else f"{len(finding.runs)} times"
    if finding.ended_late:
        return f"Ran {times} at the same time, and the earlier run ended after the later one had taken over"
    return f"Ran {times}, {'at the same time' if finding.overlapped else 'one after the other'}"


def _bars(runs: Sequence[Mapping[str, Any]]) -> Iterator[Bar]:
    times = [(_time(run["began_at"]), _time(run["ended_at"])) for run in runs]
    first = min(began for began, _ in times if began)
    last = max(time for pair in times for time in pair if time)
    whole = max((last - first).total_seconds(), 0.001)
    for run, (began, ended) in zip(runs, times, strict=True):
        assert began is not None  # findings contain only runs that started
        start = (began - first).total_seconds() / whole * 100
        until = 100.0 if ended is None else (ended - first).total_seconds() / whole * 100
        yield Bar(
            worker=run["worker"],
            began_at=began,
            seconds=None if ended is None else max(0.0, (ended - began).total_seconds()),
            ended=ENDS.get(run["outcome"], ""),
            start=round(start, 2),
            width=round(max(until - start, 1.0), 2),
        )


def _time(text: str | None) -> datetime.datetime | None:
    return datetime.datetime.fromisoformat(text) if text else None
