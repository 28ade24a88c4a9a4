"""Health problems, such as no running worker or late work, for the overview, notifications and the health check.

health.sql detects them, and descriptions.py has their texts.
"""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from django.db import connections

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.restore.status import explain
from fencewatch.workitems.features.alerting.notifications import descriptions
from fencewatch.workitems.features.alerting.notifications.descriptions import (
    EVERYWHERE,
    ONE_JOB_TYPE,
    SUSPENDED,
    UNREACHABLE,
    Description,
)
from fencewatch.workitems.queries.common.scope import CAP, Scope
from fencewatch.workitems.queries.common.type_labels import type_label
from fencewatch.workitems.text.access_faults import REASONS

_OVERVIEW_ONLY = {
    "old_snapshot": descriptions.OLD_SNAPSHOT,
    "no_file_keeper": descriptions.NO_FILE_KEEPER,
    "resend": descriptions.RESEND,
    "tenant_held": descriptions.TENANT_HELD,
    "undone": descriptions.UNDONE,
}
_NOTHING_WAKES = {"no_worker", "no_broker", "no_beat"}  # each of these explains late work

_WITH_FOREIGN = """
SELECT t.*, CASE WHEN t.kind = 'late' AND fencewatch.is_foreign(t.job_type)
                 THEN (SELECT count(*) FROM fencewatch.foreign_workers() w
                        WHERE w.seen_at > clock_timestamp() - interval '5 minutes') END AS foreign_workers
  FROM ({}) t"""
# A suspension hides all other problems: it explains them, and their next steps would mislead.
_COMMON = """
SELECT 'suspended' AS kind, NULL AS since, because FROM fencewatch.suspension() because WHERE because IS NOT NULL
 UNION ALL
SELECT 'cannot_act', since, (SELECT code FROM fencewatch.access_fault()) FROM fencewatch.cannot_act_since() since
 WHERE since <= clock_timestamp() - make_interval(secs => %s)
 UNION ALL
SELECT t.*, coalesce((SELECT f.code FROM fencewatch.access_fault() f
                       WHERE t.kind = 'table_unreadable' AND f.code <> 'read_only'), '')
  FROM fencewatch.common_troubles() t WHERE fencewatch.suspension() IS NULL"""

ACCESS_GRACE_SECONDS = 30  # a single failed check of an attached table's actions notifies nobody
NAMED = 5  # the most job types listed in one title


@dataclass(frozen=True, kw_only=True)
class HealthProblem:
    """A health problem, such as no running worker, that affects one job type or (if `job_type` is empty) all work.

    `since` is the time at which the problem began, or None if the affected part has never worked.
    """

    kind: str
    since: datetime.datetime | None
    job_type: str = ""
    waiting: int = 0
    held_until: datetime.datetime | None = None  # the end of a hold, of a pause, or of the resend period
    held_reason: str = ""
    because: str = ""  # the cause of a suspension, or why an attached table is out of reach
    holder: str = ""  # a paused tenant, or who has an old snapshot (empty unless the user sees all tenants)
    foreign_workers: int | None = None  # the number of active foreign workers; None unless only they run the job type

    @property
    def is_intended(self) -> bool:
        """True if this is no failure: an operator has paused the job type, for all tenants or for one."""
        return self.kind in {"held", "tenant_held"}

    @property
    def is_pause(self) -> bool:
        """True if the provider's rate limit has paused the job type. `since` is then the start of the pause."""
        return self.kind in descriptions.PAUSES

    @property
    def stops_work(self) -> bool:
        """True if this kind of problem blocks work by accident. A hold or a provider's pause, for example, does not."""
        return self.needs_action and self.kind not in {"unserved", "old_snapshot", "resend"}

    @property
    def needs_action(self) -> bool:
        """True unless the problem ends by itself, or is only a fact to know."""
        return not self.is_intended and self.kind not in {"paused", "undone", "first_scan"}

    @property
    def is_silence(self) -> bool:
        """True if all that is known is when a process last gave a sign, which is `since`."""
        return self.kind in {"no_worker", "no_beat", "unserved", "no_file_keeper"}

    @property
    def mark(self) -> str:
        """The work state whose colour and shape the dashboard uses for this problem."""
        return "stalled" if self.stops_work else "queued"

    @property
    def title(self) -> str:
        """A one-line summary of the problem."""
        return self._description.title.format(job_type=type_label(self.job_type), holder=self.holder or "somebody")

    @property
    def meanwhile(self) -> str:
        """The problem's impact: what has stopped, and what still works."""
        return f"{self.cause} {self._description.meanwhile}".lstrip()

    @property
    def cause(self) -> str:
        """The reason why the database is suspended or an attached table is out of reach, or else ""."""
        if self.because in REASONS:
            return REASONS[self.because].cause
        return explain(self.because) if self.because else ""

    @property
    def next_step(self) -> str:
        """The recommended next step for the operator."""
        return REASONS.get(self.because, self._description).next_step

    @property
    def runbook(self) -> str:
        """The runbook's name, or "" if no action is needed."""
        return self._description.runbook

    @property
    def waiting_text(self) -> str:
        """The number of due work items that this health problem affects, formatted as `1,234` or `10,000+`."""
        return f"{CAP:,}+" if self.waiting > CAP else f"{self.waiting:,}"

    @property
    def _description(self) -> Description:
        if self.kind in _OVERVIEW_ONLY:
            return _OVERVIEW_ONLY[self.kind]
        if self.because == "table_restored":
            return descriptions.TABLE_RESTORED
        if self.kind == SUSPENDED and is_mirror():
            return descriptions.MIRROR_SUSPENDED
        if self.foreign_workers is not None:
            return descriptions.FOREIGN_BUSY if self.foreign_workers else descriptions.FOREIGN_GONE
        if self.is_pause:
            return descriptions.PAUSES[self.kind]
        if self.kind.startswith(UNREACHABLE):
            unreachable = descriptions.DATABASE_UNREACHABLE
            return replace(unreachable, title=unreachable.title.format(self.kind.removeprefix(UNREACHABLE)))
        return (ONE_JOB_TYPE if self.job_type else EVERYWHERE)[self.kind]


def title_of(kind: str) -> str:
    """Return the title of a kind of health problem that affects all work."""
    return HealthProblem(kind=kind, since=None).title


def health_problems(scope: Scope, *, using: str = DASHBOARD) -> tuple[HealthProblem, ...]:
    """Return the health problems visible in `scope`: first those that affect all work, then those of job types."""
    tenants = None if scope.sees_all else list(scope.tenants)
    sql = (
        "WITH due AS MATERIALIZED (SELECT * FROM fencewatch.due_work(%s::bytea[]))"  # evaluated only during a pause
        " SELECT *, '' AS holder FROM fencewatch.work_troubles(%s::bytea[])"
        " UNION ALL SELECT p.kind, p.since, p.job_type,"
        " coalesce((SELECT d.waiting FROM due d WHERE d.kind = p.job_type), 0), p.held_until, '', ''"
        " FROM fencewatch.pauses() p"
        " UNION ALL SELECT problem, NULL, job, 0, NULL, '', '' FROM fencewatch.periodic_jobs()"
        " WHERE problem = 'tenant_needed' AND job_type = job"
        " UNION ALL (SELECT 'tenant_held', NULL, h.job_type, 0, h.held_until, h.held_reason,"
        " coalesce(nullif(t.label, ''), 'one tenant')"
        " FROM fencewatch.tenant_holds() h JOIN fencewatch.tenant t ON t.tenant_digest = h.tenant_digest"
        " ORDER BY h.held_until DESC LIMIT 20)"
        " UNION ALL SELECT 'old_snapshot', since, '', 0, NULL, '', holder FROM fencewatch.old_snapshot()"
        " UNION ALL SELECT 'no_file_keeper', since, '', 0, NULL, '', '' FROM fencewatch.without_keeper_since() since"
        " UNION ALL SELECT 'undone', since, '', 0, NULL, '', '' FROM fencewatch.undone_at() since"
        " UNION ALL SELECT 'resend', max(started_at), '', 0, max(resend_until), '', '' FROM fencewatch.epoch"
        " HAVING max(resend_until) > fencewatch.page_clock()"
    )
    return _merged(common_problems(using=using), _read(_WITH_FOREIGN.format(sql), [tenants, tenants], using=using))


def problems_outside_work_table() -> tuple[HealthProblem, ...]:
    """Return the health problems that need no query of the work table. Use it when such a query is too slow."""
    # An old snapshot is what can make the work table slow, so it is reported here.
    return _merged(common_problems(), _read("SELECT 'old_snapshot' AS kind, * FROM fencewatch.old_snapshot()", []))


def problems_to_notify(tenants: Sequence[bytes], *, using: str) -> tuple[HealthProblem, ...]:
    """Return the health problems that stop work for these tenants (empty: all tenants)."""
    sql = (
        "SELECT * FROM fencewatch.troubles_to_tell(%s::bytea[])"
        " UNION ALL SELECT kind, since, job_type, 0, held_until, '' FROM fencewatch.pauses()"
        " UNION ALL SELECT problem, NULL, job, 0, NULL, '' FROM fencewatch.periodic_jobs()"
        " WHERE problem = 'tenant_needed' AND job_type = job"
    )
    found = _merged(
        _read(_COMMON, [ACCESS_GRACE_SECONDS], using=using),
        _read(_WITH_FOREIGN.format(sql), [list(tenants) or None], using=using),
    )
    return tuple(problem for problem in found if problem.stops_work)


def common_problems(*, using: str = DASHBOARD) -> tuple[HealthProblem, ...]:
    """Return the health problems that concern all tenants. This needs no signed-in user.

    If the database is suspended, that is the only problem returned. Otherwise the result has any problems with workers,
    the broker, Celery beat, a mirror and the sealing of the audit log.
    """
    return _read(_COMMON, [0], using=using)


def is_suspended(found: Sequence[HealthProblem]) -> bool:
    """Return True if one of these problems is the database's suspension."""
    return any(problem.kind == SUSPENDED for problem in found)


def _read(sql: str, params: list[Any], *, using: str = DASHBOARD) -> tuple[HealthProblem, ...]:
    with connections[using].cursor() as cursor:
        cursor.execute(sql, params)
        names = [column.name for column in cursor.description]
        return tuple(HealthProblem(**dict(zip(names, row, strict=True))) for row in cursor.fetchall())


def _merged(common: tuple[HealthProblem, ...], work: tuple[HealthProblem, ...]) -> tuple[HealthProblem, ...]:
    """Merge the problems that affect all work (`common`) with those of single job types (`work`), and sort them."""
    # Late work is not reported if a missing worker, broker or Celery beat explains it.
    if is_suspended(common):
        return common
    is_explained = any(problem.kind in _NOTHING_WAKES for problem in common)
    unserved = [problem for problem in work if problem.kind == "unserved"]
    explained = [one for one in work if is_explained and one.kind == "late" and one.foreign_workers is None]
    rest = [problem for problem in work if problem not in unserved and problem not in explained]
    rest += _together(unserved)
    return (*common, *sorted(rest, key=lambda problem: (not problem.stops_work, problem.job_type)))


def _together(unserved: list[HealthProblem]) -> list[HealthProblem]:
    """Merge the "no worker" problems of several job types into one, since one missing worker often causes all."""
    if not unserved:
        return []
    names = sorted(problem.job_type for problem in unserved)
    more = [f"{len(names) - NAMED} more"] if len(names) > NAMED else []
    since = max(problem.since for problem in unserved if problem.since)
    return [replace(unserved[0], since=since, job_type=" and ".join([", ".join(names[:NAMED]), *more]))]
