"""Troubles: what is wrong, since when, what still works, and who must do what.

health.sql finds them. The overview, the notices and the health check show the sentences of descriptions.py.
"""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from django.db import connections

from fencewatch.workitems.alerting.notifications import descriptions
from fencewatch.workitems.alerting.notifications.descriptions import (
    EVERYWHERE,
    ONE_JOB_TYPE,
    SUSPENDED,
    UNREACHABLE,
    Description,
)
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.restore.status import explain
from fencewatch.workitems.queries.scope import CAP, Scope

_OVERVIEW_ONLY = {
    "old_snapshot": descriptions.OLD_SNAPSHOT,
    "no_file_keeper": descriptions.NO_FILE_KEEPER,
    "resend": descriptions.RESEND,
    "undone": descriptions.UNDONE,
}
_NOTHING_WAKES = {"no_worker", "no_broker", "no_beat"}  # each of them explains why work is late

_WITH_FOREIGN = """
SELECT t.*, CASE WHEN t.kind = 'late' AND fencewatch.is_foreign(t.job_type)
                 THEN (SELECT count(*) FROM fencewatch.foreign_workers() w
                        WHERE w.seen_at > clock_timestamp() - interval '5 minutes') END AS foreign_workers
  FROM ({}) t"""
# A suspension explains whatever else is wrong, and the next steps for that would mislead.
_COMMON = """
SELECT 'suspended' AS kind, NULL AS since, because FROM fencewatch.suspension() because WHERE because IS NOT NULL
 UNION ALL
SELECT *, '' FROM fencewatch.common_troubles() WHERE fencewatch.suspension() IS NULL"""

NAMED = 5  # job types in one title


@dataclass(frozen=True, kw_only=True)
class HealthProblem:
    """One thing that is wrong. Without a job type it affects all work. `since` is None if it has never worked."""

    kind: str
    since: datetime.datetime | None
    job_type: str = ""
    waiting: int = 0
    held_until: datetime.datetime | None = None  # the end of a hold, of a pause, or of the resend period
    held_reason: str = ""
    because: str = ""  # of a suspension
    holder: str = ""  # of an old snapshot; empty for a person who does not see all tenants
    foreign_workers: int | None = None  # how many are at work; None: its job type is not theirs alone

    @property
    def is_intended(self) -> bool:
        """Whether a person decided this, as with a hold."""
        return self.kind == "held"

    @property
    def is_pause(self) -> bool:
        """True for a pause after a rate limit of the provider. `since` is then when the pause began."""
        return self.kind in descriptions.PAUSES

    @property
    def stops_work(self) -> bool:
        """Whether work waits that nobody wants to wait."""
        return self.kind not in {"held", "paused", "unserved", "old_snapshot", "undone", "resend"}

    @property
    def mark(self) -> str:
        """The state whose colour and shape it gets."""
        return "stalled" if self.stops_work else "queued"

    @property
    def title(self) -> str:
        """What is wrong."""
        return self._description.title.format(job_type=self.job_type, holder=self.holder or "somebody")

    @property
    def meanwhile(self) -> str:
        """What is stopped, and what still works."""
        return f"{self.cause} {self._description.meanwhile}".lstrip()

    @property
    def cause(self) -> str:
        """The reason for a suspension in words; empty for other troubles."""
        return explain(self.because) if self.because else ""

    @property
    def next_step(self) -> str:
        """What to do."""
        return self._description.next_step

    @property
    def runbook(self) -> str:
        """The name of the runbook; empty: there is nothing to do."""
        return self._description.runbook

    @property
    def waiting_text(self) -> str:
        """How many items are due: `1,234` or `10,000+`."""
        return f"{CAP:,}+" if self.waiting > CAP else f"{self.waiting:,}"

    @property
    def _description(self) -> Description:
        if self.kind in _OVERVIEW_ONLY:
            return _OVERVIEW_ONLY[self.kind]
        if self.foreign_workers is not None:
            return descriptions.FOREIGN_BUSY if self.foreign_workers else descriptions.FOREIGN_GONE
        if self.is_pause:
            return descriptions.PAUSES[self.kind]
        if self.kind.startswith(UNREACHABLE):
            unreachable = descriptions.DATABASE_UNREACHABLE
            return replace(unreachable, title=unreachable.title.format(self.kind.removeprefix(UNREACHABLE)))
        return (ONE_JOB_TYPE if self.job_type else EVERYWHERE)[self.kind]


def title_of(kind: str) -> str:
    """The title of a trouble without a job type."""
    return HealthProblem(kind=kind, since=None).title


def health_problems(scope: Scope, *, using: str = DASHBOARD) -> tuple[HealthProblem, ...]:
    """What is wrong for this person: first what affects all work, then the job types in `scope`."""
    tenants = None if scope.sees_all else list(scope.tenants)
    sql = (
        "WITH due AS MATERIALIZED (SELECT * FROM fencewatch.due_work(%s::bytea[]))"  # read only during a pause
        " SELECT *, '' AS holder FROM fencewatch.work_troubles(%s::bytea[])"
        " UNION ALL SELECT p.kind, p.since, p.job_type,"
        " coalesce((SELECT d.waiting FROM due d WHERE d.kind = p.job_type), 0), p.held_until, '', ''"
        " FROM fencewatch.pauses() p"
        " UNION ALL SELECT 'old_snapshot', since, '', 0, NULL, '', holder FROM fencewatch.old_snapshot()"
        " UNION ALL SELECT 'no_file_keeper', since, '', 0, NULL, '', '' FROM fencewatch.without_keeper_since() since"
        " UNION ALL SELECT 'undone', since, '', 0, NULL, '', '' FROM fencewatch.undone_at() since"
        " UNION ALL SELECT 'resend', max(started_at), '', 0, max(resend_until), '', '' FROM fencewatch.epoch"
        " HAVING max(resend_until) > fencewatch.page_clock()"
    )
    return _merged(common_problems(using=using), _read(_WITH_FOREIGN.format(sql), [tenants, tenants], using=using))


def problems_outside_work_table() -> tuple[HealthProblem, ...]:
    """Those troubles that need no look at the work table. An old snapshot may be the reason why that is too slow."""
    return _merged(common_problems(), _read("SELECT 'old_snapshot' AS kind, * FROM fencewatch.old_snapshot()", []))


def problems_to_notify(tenants: Sequence[bytes], *, using: str) -> tuple[HealthProblem, ...]:
    """The troubles that stop work, of all tenants or of these."""
    sql = (
        "SELECT * FROM fencewatch.troubles_to_tell(%s::bytea[])"
        " UNION ALL SELECT kind, since, job_type, 0, held_until, '' FROM fencewatch.pauses()"
    )
    found = _merged(
        common_problems(using=using), _read(_WITH_FOREIGN.format(sql), [list(tenants) or None], using=using)
    )
    return tuple(problem for problem in found if problem.stops_work)


def common_problems(*, using: str = DASHBOARD) -> tuple[HealthProblem, ...]:
    """A suspension, or else troubles of workers, broker, beat and seals. It needs no context, and reveals no work."""
    return _read(_COMMON, [], using=using)


def is_suspended(found: Sequence[HealthProblem]) -> bool:
    """True if these are the troubles of a suspended database."""
    return any(problem.kind == SUSPENDED for problem in found)


def _read(sql: str, params: list[Any], *, using: str = DASHBOARD) -> tuple[HealthProblem, ...]:
    with connections[using].cursor() as cursor:
        cursor.execute(sql, params)
        names = [column.name for column in cursor.description]
        return tuple(HealthProblem(**dict(zip(names, row, strict=True))) for row in cursor.fetchall())


def _merged(common: tuple[HealthProblem, ...], work: tuple[HealthProblem, ...]) -> tuple[HealthProblem, ...]:
    """All troubles in order. Late work is left out if nothing wakes the workers, because that explains it."""
    if is_suspended(common):
        return common
    is_explained = any(problem.kind in _NOTHING_WAKES for problem in common)
    unserved = [problem for problem in work if problem.kind == "unserved"]
    explained = [one for one in work if is_explained and one.kind == "late" and one.foreign_workers is None]
    rest = [problem for problem in work if problem not in unserved and problem not in explained]
    rest += _together(unserved)
    return (*common, *sorted(rest, key=lambda problem: (not problem.stops_work, problem.job_type)))


def _together(unserved: list[HealthProblem]) -> list[HealthProblem]:
    """One trouble for all of them, since they often lack the same worker."""
    if not unserved:
        return []
    names = sorted(problem.job_type for problem in unserved)
    more = [f"{len(names) - NAMED} more"] if len(names) > NAMED else []
    since = max(problem.since for problem in unserved if problem.since)
    return [replace(unserved[0], since=since, job_type=" and ".join([", ".join(names[:NAMED]), *more]))]
