"""Troubles: what is wrong, since when, what still works, and who must do what.

troubles.sql finds them. The overview, the notices and the health check show the sentences of this file.
"""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from django.db import DEFAULT_DB_ALIAS, connections

from fencewatch.workitems.queries.scope import CAP, Scope


@dataclass(frozen=True, kw_only=True)
class Description:
    """The title of a trouble, what it stops and what still works, the next step, and the name of its runbook."""

    title: str
    meanwhile: str
    next_step: str
    runbook: str = "work-waits"


# These affect all work.
EVERYWHERE = {
    "no_worker": Description(
        title="No worker is running",
        meanwhile="No work is done. New work is accepted and waits. These pages still work.",
        next_step="Start a worker. The log of the last one says why it ended.",
        runbook="no-worker",
    ),
    "no_broker": Description(
        title="The broker does not answer",
        meanwhile="Nothing wakes the workers, so queued work waits. New work is accepted. These pages still work.",
        next_step="Check the broker that FENCEWATCH_BROKER_URL names.",
        runbook="nothing-wakes-workers",
    ),
    "no_beat": Description(
        title="Celery beat does not wake the workers",
        meanwhile="New work can still run. Retries wait, and the audit log is not sealed.",
        next_step="Start beat, or read its log.",
        runbook="nothing-wakes-workers",
    ),
    "no_seal": Description(
        title="The audit log is not sealed",
        meanwhile="Work goes on, and every decision is logged. A change of unsealed entries would not be noticed.",
        next_step="Start `fencewatch keeper`, or read in its log why sealing fails.",
        runbook="audit-log-late",
    ),
    "half_moved": Description(
        title="A tenant's move has broken off",
        meanwhile="Its work may stand still, and its items may be missing on these pages. Other tenants go on.",
        next_step="Run the same `fencewatch tenant move` again. `fencewatch doctor` names the tenant.",
        runbook="move-broken-off",
    ),
}
# These affect one job type.
ONE_JOB_TYPE = {
    "unregistered": Description(
        title="No worker can run {job_type}",
        meanwhile="This job type is not registered. Other job types are not affected.",
        next_step="Deploy the code that defines it, or correct the name at the producer.",
    ),
    "no_code": Description(
        title="No worker can run {job_type}",
        meanwhile="No running worker has its code. Other job types are not affected.",
        next_step=("Start a worker that has its code. If its function was renamed, give it the old name by `name=`."),
    ),
    "differs": Description(
        title="No worker can run {job_type}",
        meanwhile="Its code differs from the job_type table. Other job types are not affected.",
        next_step="Run `fencewatch sync_job_types` with the version that should run.",
    ),
    "late": Description(
        title="Work of {job_type} waits too long",
        meanwhile="Workers have its code, but do not claim it in time. Claimed items go on.",
        next_step="Check whether long items keep the workers busy. If so, start more workers.",
    ),
    "unserved": Description(
        title="No worker runs {job_type}",
        meanwhile="No running worker has this code in the registered version. Other job types are not affected.",
        next_step="Start a worker with this code. For a retired job type do nothing: this message ends after a week.",
    ),
    "check_failed": Description(
        title="A failed check has stopped {job_type}",
        meanwhile="Its queued items wait until the check passes. Claimed items go on.",
        next_step="Mend what the page “Go or no-go” names. Then press “Check now” there.",
    ),
    "held": Description(
        title="{job_type} is on hold",
        meanwhile="Its queued items wait until then. Claimed items go on. Other job types are not affected.",
        next_step="Nothing to do. Workers continue automatically.",
        runbook="",
    ),
}
# Late work that only workers of other programs run, if they have claimed anything lately, and if not.
_FOREIGN_BUSY = replace(
    ONE_JOB_TYPE["late"], meanwhile="Your workers claim work, but do not get to this in time. Claimed items go on."
)
_FOREIGN_GONE = Description(
    title="Your workers do not claim {job_type}",
    meanwhile="None of them has claimed, renewed or ended anything for 5 minutes. New work is accepted and waits.",
    next_step="Check that your own workers run, and read their logs. Fencewatch does not run this work.",
)
# The provider of a job type has answered 429, or has sent Retry-After.
_PAUSES = {
    "paused": Description(
        title="The provider of {job_type} has asked for a pause",
        meanwhile="Its queued items wait, and lose no attempt. Other job types are not affected.",
        next_step="Nothing to do. Workers continue automatically.",
        runbook="",
    ),
    "long_pause": Description(
        title="The provider of {job_type} has long asked for a pause",
        meanwhile="Its queued items wait, and lose no attempt. More workers do not help.",
        next_step="Ask the provider why it limits your calls, or for a higher limit.",
        runbook="long-pause",
    ),
}
# Only the overview and the doctor show this one. A nightly dump must not wake anybody.
_OLD_SNAPSHOT = Description(
    title="An old snapshot of the database is held by {holder}",
    meanwhile="Work goes on. PostgreSQL cannot remove old rows, so the tables grow, and pages and takeovers get slower.",
    next_step="If this is a dump or a report that will end soon, do nothing. Otherwise ask your DBA to end it.",
    runbook="old-snapshot",
)
# This one too. If it matters, the notice about unknown work comes.
_NO_FILE_KEEPER = Description(
    title="No keeper runs the file of job types",
    meanwhile="Your workers go on. Unknown items are not looked up, and payloads are not checked.",
    next_step="Start `fencewatch keeper --job-types FILE` with the current file, or read its log.",
    runbook="",
)
# Only the overview shows this one.
_UNDONE = Description(
    title="The adoption of the work table is undone",
    meanwhile="Its workers go on without Fencewatch, so these pages show no work. The audit log is still here.",
    next_step="Nothing to do. `fencewatch adopt` takes the table over again.",
    runbook="",
)
# Only notices tell this one. Its kind is this word and the name of the database.
AWAY = "away "
_AWAY = Description(
    title="The database {} does not answer",
    meanwhile="The work of its tenants waits, and no new work is accepted for them. The other databases go on.",
    next_step="Check its server, and the network to it. Workers and intakes go on by themselves when it is back.",
    runbook="",
)
_NOTHING_WAKES = {"no_worker", "no_broker", "no_beat"}  # each of them explains why work is late

_WITH_FOREIGN = """
SELECT t.*, CASE WHEN t.kind = 'late' AND fencewatch.is_foreign(t.job_type)
                 THEN (SELECT count(*) FROM fencewatch.foreign_workers() w
                        WHERE w.seen_at > clock_timestamp() - interval '5 minutes') END AS foreign_workers
  FROM ({}) t"""

NAMED = 5  # job types in one title


@dataclass(frozen=True, kw_only=True)
class Trouble:
    """One thing that is wrong. Without a job type it affects all work. `since` is None if it has never worked."""

    kind: str
    since: datetime.datetime | None
    job_type: str = ""
    waiting: int = 0
    held_until: datetime.datetime | None = None  # the end of a hold or of a pause
    held_reason: str = ""
    holder: str = ""  # of an old snapshot; empty for a person who does not see all tenants
    foreign_workers: int | None = None  # how many are at work; None: its job type is not theirs alone

    @property
    def is_intended(self) -> bool:
        """Whether a person decided this, as with a hold."""
        return self.kind == "held"

    @property
    def is_pause(self) -> bool:
        """True for a pause after a rate limit of the provider. `since` is then when the pause began."""
        return self.kind in _PAUSES

    @property
    def stops_work(self) -> bool:
        """Whether work waits that nobody wants to wait."""
        return self.kind not in {"held", "paused", "unserved", "old_snapshot", "undone"}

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
        return self._description.meanwhile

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
        if self.kind == "old_snapshot":
            return _OLD_SNAPSHOT
        if self.kind == "no_file_keeper":
            return _NO_FILE_KEEPER
        if self.kind == "undone":
            return _UNDONE
        if self.foreign_workers is not None:
            return _FOREIGN_BUSY if self.foreign_workers else _FOREIGN_GONE
        if self.is_pause:
            return _PAUSES[self.kind]
        if self.kind.startswith(AWAY):
            return replace(_AWAY, title=_AWAY.title.format(self.kind.removeprefix(AWAY)))
        return (ONE_JOB_TYPE if self.job_type else EVERYWHERE)[self.kind]


def title_of(kind: str) -> str:
    """The title of a trouble without a job type."""
    return Trouble(kind=kind, since=None).title


def troubles(scope: Scope, *, using: str = DEFAULT_DB_ALIAS) -> tuple[Trouble, ...]:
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
    )
    return _merged(common_troubles(using=using), _read(_WITH_FOREIGN.format(sql), [tenants, tenants], using=using))


def troubles_beside_work() -> tuple[Trouble, ...]:
    """Those troubles that need no look at the work table. An old snapshot may be the reason why that is too slow."""
    return common_troubles() + _read("SELECT 'old_snapshot' AS kind, * FROM fencewatch.old_snapshot()", [])


def troubles_for_notices(tenants: Sequence[bytes], *, using: str) -> tuple[Trouble, ...]:
    """The troubles that stop work, of all tenants or of these."""
    sql = (
        "SELECT * FROM fencewatch.troubles_to_tell(%s::bytea[])"
        " UNION ALL SELECT kind, since, job_type, 0, held_until, '' FROM fencewatch.pauses()"
    )
    found = _merged(
        common_troubles(using=using), _read(_WITH_FOREIGN.format(sql), [list(tenants) or None], using=using)
    )
    return tuple(trouble for trouble in found if trouble.stops_work)


def common_troubles(*, using: str = DEFAULT_DB_ALIAS) -> tuple[Trouble, ...]:
    """What is wrong with workers, broker, beat and seals. It needs no signed context, and reveals no work."""
    return _read("SELECT * FROM fencewatch.common_troubles()", [], using=using)


def _read(sql: str, params: list[Any], *, using: str = DEFAULT_DB_ALIAS) -> tuple[Trouble, ...]:
    with connections[using].cursor() as cursor:
        cursor.execute(sql, params)
        names = [column.name for column in cursor.description]
        return tuple(Trouble(**dict(zip(names, row, strict=True))) for row in cursor.fetchall())


def _merged(common: tuple[Trouble, ...], work: tuple[Trouble, ...]) -> tuple[Trouble, ...]:
    """All troubles in order. Late work is left out if nothing wakes the workers, because that explains it."""
    is_explained = any(trouble.kind in _NOTHING_WAKES for trouble in common)
    unserved = [trouble for trouble in work if trouble.kind == "unserved"]
    explained = [one for one in work if is_explained and one.kind == "late" and one.foreign_workers is None]
    rest = [trouble for trouble in work if trouble not in unserved and trouble not in explained]
    rest += _together(unserved)
    return (*common, *sorted(rest, key=lambda trouble: (not trouble.stops_work, trouble.job_type)))


def _together(unserved: list[Trouble]) -> list[Trouble]:
    """One trouble for all of them, since they often lack the same worker."""
    if not unserved:
        return []
    names = sorted(trouble.job_type for trouble in unserved)
    more = [f"{len(names) - NAMED} more"] if len(names) > NAMED else []
    since = max(trouble.since for trouble in unserved if trouble.since)
    return [replace(unserved[0], since=since, job_type=" and ".join([", ".join(names[:NAMED]), *more]))]
