"""The data for the dashboard's page on retention: how long data is kept, who decided that, and what is overdue."""

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.retention.rules import BY_STATE, COUNTED_FROM, KINDS, LATE, OTHER_KINDS, in_force
from fencewatch.workitems.models import Erasure, RetentionCount, RetentionRound, RetentionRule
from fencewatch.workitems.queries.common.job_facts import all_job_facts
from fencewatch.workitems.queries.common.reading import database_clock
from fencewatch.workitems.states import State

UNREGISTERED = "?"


@dataclass(frozen=True, kw_only=True)
class OfJobType:
    """How long one job type's finished items are kept, and how many there are.

    The periods are in days, and None means for ever. A payload is never kept longer than its item.
    """

    name: str
    owner: str
    succeeded: int | None
    failed: int | None
    payload: int | None
    payload_of_failed: int | None
    history: int | None
    history_of_failed: int | None
    items: int | None  # None for users who do not see all tenants
    due: int
    held: int
    late_since: datetime.datetime | None

    @property
    def title(self) -> str:
        """The job type's name for display, or "not registered" for the row that sums up unregistered job types."""
        return "not registered" if self.name == UNREGISTERED else self.name


@dataclass(frozen=True, kw_only=True)
class OtherData:
    """The retention of one kind of data other than work items, such as sessions or batches."""

    title: str
    counted_from: str
    keep_days: int | None
    owner: str
    is_sent: bool  # kept until it has been sent to another system


@dataclass(frozen=True, kw_only=True)
class Kept:
    """All retention periods and item counts. `counted_at` is None until retention has scanned the work table once."""

    at: datetime.datetime
    counted_at: datetime.datetime | None
    archived_after: int | None  # days; None: never
    job_types: tuple[OfJobType, ...]
    beside: tuple[OtherData, ...]


def kept() -> Kept:
    """Return the retention periods and item counts for the dashboard's data page. Call inside `operator_context`."""
    at = database_clock()
    rules = {(rule.kind, rule.job_type, rule.state): rule for rule in in_force(list(RetentionRule.objects.all()))}
    counts: dict[str, list[RetentionCount]] = {}
    for count in RetentionCount.objects.filter(under_way=False):
        counts.setdefault(count.job_type, []).append(count)
    owners = {facts.name: facts.owner for facts in all_job_facts()}
    names = [*owners, *([UNREGISTERED] if UNREGISTERED in counts else [])]
    in_work_table = rule_for(rules, "work_table", "", "")
    return Kept(
        at=at,
        counted_at=RetentionRound.objects.values_list("counted_at", flat=True).first() if counts else None,
        archived_after=in_work_table.keep_days if in_work_table else None,
        job_types=tuple(
            _of(name, rules, owners.get(name, ""), counts.get(name, ()), at, is_counted=bool(counts)) for name in names
        ),
        beside=tuple(
            OtherData(
                title=title.capitalize(),
                counted_from=COUNTED_FROM[kind],
                keep_days=rules[kind, "", ""].keep_days,
                owner=rules[kind, "", ""].owner,
                is_sent=kind == "outcome" and rules[kind, "", ""].keep_days is None,
            )
            for kind, title in KINDS.items()
            if kind in OTHER_KINDS and (kind, "", "") in rules
        ),
    )


def may(verb: str) -> bool:
    """Return True if the current user may perform `verb` (`erase` or `legal_hold`) in at least one tenant."""
    return bool(fetch_value("SELECT fencewatch.may_somewhere(%s)", [verb], using=DASHBOARD))


def erasures_asked() -> tuple[Erasure, ...]:
    """Return the tenant erasures that wait for a second approver, oldest first."""
    return tuple(Erasure.objects.filter(stage="asked").order_by("started_at"))


def rule_for(
    rules: Mapping[tuple[str, str, str], RetentionRule], kind: str, name: str, state: str
) -> RetentionRule | None:
    """Return the most specific of `rules` for a kind of data, a job type `name` and a state, or None."""
    # The same order of precedence as in the SQL function kept_since.
    looked_up = ((kind, name, state), (kind, name, ""), (kind, "", state), (kind, "", ""))
    return next((rules[key] for key in looked_up if key in rules), None)


def _of(
    name: str,
    rules: Mapping[tuple[str, str, str], RetentionRule],
    owner: str,
    counts: Sequence[RetentionCount],
    at: datetime.datetime,
    *,
    is_counted: bool,
) -> OfJobType:
    found = {
        (kind, state): rule_for(rules, kind, name, state)
        for kind in BY_STATE
        for state in (State.SUCCEEDED, State.FAILED_TERMINAL)
    }
    days = {key: rule.keep_days if rule else None for key, rule in found.items()}
    payload, payload_of_failed = (
        min((kept for kept in (days["payload", state], days["work", state]) if kept is not None), default=None)
        for state in (State.SUCCEEDED, State.FAILED_TERMINAL)
    )
    due_since = min((count.due_since for count in counts if count.due_since), default=None)
    named = [rule.owner for rule in found.values() if rule and rule.owner]
    return OfJobType(
        name=name,
        owner=", ".join(dict.fromkeys(named)) or owner,
        succeeded=days["work", State.SUCCEEDED],
        failed=days["work", State.FAILED_TERMINAL],
        payload=payload,
        payload_of_failed=payload_of_failed,
        history=days["history", State.SUCCEEDED],
        history_of_failed=days["history", State.FAILED_TERMINAL],
        items=sum(count.items for count in counts) if is_counted else None,
        due=sum(count.due for count in counts),
        held=sum(count.held for count in counts),
        late_since=due_since if due_since and due_since < at - LATE else None,
    )
