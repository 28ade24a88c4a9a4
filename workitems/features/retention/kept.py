"""The data for the dashboard's page on retention: how long data is kept, who decided that, and what is overdue."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_row, fetch_value
from fencewatch.workitems.features.retention.periods import (
    OWN_DELETE,
    STATES,
    DataClass,
    Periods,
    deletion_resumes_at,
    is_adopted,
    merged,
    period_of,
    periods,
)
from fencewatch.workitems.features.retention.rules import BY_STATE, COUNTED_FROM, LATE
from fencewatch.workitems.models import Erasure, RetentionCount, RetentionRound
from fencewatch.workitems.queries.common.job_facts import all_job_facts
from fencewatch.workitems.queries.common.reading import database_clock
from fencewatch.workitems.queries.common.type_labels import type_label

UNREGISTERED = "?"


@dataclass(frozen=True, kw_only=True)
class OfJobType:
    """How long one job type's finished items are kept, and how many there are.

    Each kind has its periods for succeeded, failed and unresolved items, in days. A mirror has none for payloads.
    """

    name: str
    owner: str
    work: tuple[float, ...]
    payload: tuple[float, ...]
    history: tuple[float, ...]
    items: int | None  # None for users who do not see all tenants
    due: int
    held: int
    late_since: datetime.datetime | None

    @property
    def title(self) -> str:
        """The job type's name for display, or "not registered" for the row that sums up unregistered job types."""
        return "not registered" if self.name == UNREGISTERED else type_label(self.name)


@dataclass(frozen=True, kw_only=True)
class OtherData:
    """The retention of one kind of data other than work items, such as sessions or batches."""

    title: str
    counted_from: str
    keep_days: float
    owner: str
    is_sent: bool  # kept until it has been sent to another system


@dataclass(frozen=True, kw_only=True)
class Kept:
    """All retention periods and item counts. `counted_at` is None until retention has scanned the work table once."""

    at: datetime.datetime
    counted_at: datetime.datetime | None
    archived_after: float | None  # days; None: never
    caveat: str
    resumes_at: datetime.datetime | None  # after a restore, nothing is deleted until then
    shortened: tuple[tuple[str, float, tuple[tuple[datetime.datetime, float], ...]], ...]  # title, days, later periods
    job_types: tuple[OfJobType, ...]
    beside: tuple[OtherData, ...]


def kept() -> Kept:
    """Return the retention periods and item counts for the dashboard's data page. Call inside `operator_context`."""
    at = database_clock()
    known = periods(using=DASHBOARD)
    counts: dict[str, list[RetentionCount]] = {}
    for count in RetentionCount.objects.filter(under_way=False):
        counts.setdefault(count.job_type, []).append(count)
    owners = {facts.name: facts.owners.get("owner", "") for facts in all_job_facts()}
    names = [
        *owners,
        *sorted({of.job_type for of in known} - {"", *owners}),
        *([UNREGISTERED] if UNREGISTERED in counts else []),
    ]
    in_work_table = known.get(DataClass("work_table"))
    coming = {of: (period.days, period.shortened) for of, period in known.items() if period.shortened}
    return Kept(
        at=at,
        counted_at=RetentionRound.objects.values_list("counted_at", flat=True).first() if counts else None,
        archived_after=in_work_table.days if in_work_table and in_work_table.days < inf else None,
        caveat=OWN_DELETE if is_adopted(known) else "",
        resumes_at=deletion_resumes_at(using=DASHBOARD),
        shortened=tuple((title, *course) for title, course, _ in merged(coming, known)),
        job_types=tuple(
            _of(name, known, owners.get(name, ""), counts.get(name, ()), at, is_counted=bool(counts)) for name in names
        ),
        beside=_beside(known),
    )


def _beside(known: Periods) -> tuple[OtherData, ...]:
    shown = {
        of: period
        for of, period in known.items()
        if of.kind != "work_table" and not (of.kind in BY_STATE and of.state)
        if not of.job_type or period != known[of._replace(job_type="")]
    }
    return tuple(
        OtherData(
            title=title[0].upper() + title[1:],
            counted_from=COUNTED_FROM[of.kind],
            keep_days=days,
            owner=owner,
            is_sent=of.kind == "outcome" and days == inf,
        )
        for title, (days, owner), (of, *_) in merged({of: (one.days, one.owner) for of, one in shown.items()}, shown)
    )


def may(verb: str) -> bool:
    """Return True if the current user may perform `verb` (`erase` or `legal_hold`) in at least one tenant."""
    return bool(fetch_value("SELECT fencewatch.may_somewhere(%s)", [verb], using=DASHBOARD))


def may_erase_and_hold() -> tuple[bool, bool]:
    """Return whether the current user may erase, and may place legal holds, each in at least one tenant."""
    erase, hold = fetch_row(
        "SELECT fencewatch.may_somewhere('erase'), fencewatch.may_somewhere('legal_hold')", using=DASHBOARD
    )
    return erase, hold


def erasures_asked() -> tuple[Erasure, ...]:
    """Return the erasures that wait for a second approver, oldest first."""
    return tuple(Erasure.objects.filter(stage="asked").order_by("started_at"))


def _of(
    name: str,
    known: Periods,
    owner: str,
    counts: Sequence[RetentionCount],
    at: datetime.datetime,
    *,
    is_counted: bool,
) -> OfJobType:
    found = {
        kind: [period_of(known, DataClass(kind, name, state)) for state in STATES if (kind, "", state) in known]
        for kind in BY_STATE
    }
    work, payload, history = (tuple(period.days for period in found[kind]) for kind in BY_STATE)
    due_since = min((count.due_since for count in counts if count.due_since), default=None)
    named = [period.owner for of_kind in found.values() for period in of_kind if period.owner]
    return OfJobType(
        name=name,
        owner=", ".join(dict.fromkeys(named)) or owner,
        work=work,
        payload=payload,
        history=history,
        items=sum(count.items for count in counts) if is_counted else None,
        due=sum(count.due for count in counts),
        held=sum(count.held for count in counts),
        late_since=due_since if due_since and due_since < at - LATE else None,
    )
