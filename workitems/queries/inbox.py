"""The inbox of producer teams: one line for each fault, with the number of its items, and refused messages."""

import datetime
import functools
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from fencewatch.workitems.db import shards
from fencewatch.workitems.db.statements import statements
from fencewatch.workitems.queries.cause_labels import NO_CODE
from fencewatch.workitems.queries.duplicates import Producer, producers
from fencewatch.workitems.queries.job_facts import JobFacts, facts_of, registered_types
from fencewatch.workitems.queries.payload_checks import CheckRun, newest_checks
from fencewatch.workitems.queries.reading import database_clock, in_parts, run, stamp_of
from fencewatch.workitems.queries.refusals import NAMED, Conflict, Refused, Rejected, refused
from fencewatch.workitems.queries.rows import Row, rows_of
from fencewatch.workitems.queries.scope import CAP, Scope
from fencewatch.workitems.queries.waiting import tallies
from fencewatch.workitems.states import State

SHOWN = 100  # items of a group that one page decides about
HOPS = 2_000  # groups of all tenants together that the inbox looks at

_SQL = Path(__file__).with_name("inbox.sql")


@dataclass(frozen=True, kw_only=True)
class Group:
    """Items of one job type with the same fault.

    `first_run`: nothing is wrong, but their first run needs an approval.
    """

    facts: JobFacts
    reason: str
    fault: str
    first_run: bool
    count: int
    capped: bool
    tenants: int
    oldest_at: datetime.datetime
    database: str = field(default_factory=shards.shown_name)

    @property
    def count_text(self) -> str:
        """`1,234` or `10,000+`."""
        return f"{self.count:,}{'+' if self.capped else ''}"


@dataclass(frozen=True, kw_only=True)
class GroupName:
    """What the items of one group have in common."""

    job_type: str
    reason: str
    fault: str
    first_run: bool


@dataclass(frozen=True, kw_only=True)
class Inbox:
    """What waits for producer teams at one moment of the database's clock. `teams`: whose; empty: of every team."""

    at: datetime.datetime
    teams: tuple[str, ...]
    groups: tuple[Group, ...]
    first_runs: tuple[Group, ...]
    conflicts: tuple[Refused[Conflict], ...]
    rejected: tuple[Refused[Rejected], ...]
    twins: tuple[Producer, ...]
    left_out: tuple[str, ...]  # the parts that took too long

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to decide and nothing to mark as seen."""
        return not (self.groups or self.first_runs or self.conflicts or self.rejected or self.left_out)

    @functools.cached_property
    def stamp(self) -> str:
        """A text that changes whenever something shown changes; see `stamp_of`."""
        waiting = [
            (g.database, g.facts.name, g.reason, g.fault, g.count, g.oldest_at)
            for g in (*self.groups, *self.first_runs)
        ]
        return stamp_of(
            self.at, waiting, self.conflicts, self.rejected, self.twins, self.teams, self.left_out, bucket_seconds=60
        )


@dataclass(frozen=True, kw_only=True)
class Member:
    """One item of a group, with the newest check of its payload."""

    row: Row
    payload_check: CheckRun | None

    @property
    def seen(self) -> str:
        """The value of a tick: the item as it is shown, wherever it is in the list."""
        return f"{self.row.full}:{self.row.fence}"


@dataclass(frozen=True, kw_only=True)
class Members:
    """The oldest items of a group. `more`: there are others."""

    at: datetime.datetime
    facts: JobFacts
    reason: str
    fault: str
    first_run: bool
    members: tuple[Member, ...]
    more: bool

    @property
    def understood(self) -> int:
        """How many of them have a check that an approval can use now."""
        return sum(
            1
            for member in self.members
            if member.payload_check is not None and member.payload_check.valid_until is not None
        )


def inbox(scope: Scope, teams: tuple[str, ...] = ()) -> Inbox:
    """What waits for these producer teams, or for all. It is the same for all people with this scope."""
    at = database_clock()
    tenants = tenants_of(scope)
    params = {"tenants": tenants, "hops": HOPS, "cap": CAP, "named": NAMED}
    params["tenants_or_none"] = [*tenants, b""] if scope.sees_all else tenants
    facts = _Facts(teams)
    with in_parts() as parts:
        quarantined = parts.read("invalid payloads", lambda: _quarantined(scope)) or []
        first_runs = parts.read("first runs", lambda: _run("first_runs", params)) or []
        conflicts = parts.read("conflicts", lambda: _run("conflicts", params)) or []
        rejected = parts.read("refused messages", lambda: _run("rejected", params)) or []
        twins = parts.read("twins", lambda: producers(tenants)) or ()
    return Inbox(
        at=at,
        teams=teams,
        groups=facts.groups(quarantined, first_run=False),
        first_runs=facts.groups(first_runs, first_run=True),
        conflicts=refused(Conflict, conflicts, ours=facts.ours),
        rejected=refused(Rejected, rejected, ours=facts.ours),
        twins=tuple(producer for producer in twins if facts.ours(producer.facts.name)),
        left_out=parts.left_out,
    )


def _quarantined(scope: Scope) -> list[tuple[Any, ...]]:
    """The groups of quarantined items, in the form of the statement `first_runs`."""
    found, _ = tallies(scope, [State.QUARANTINED], most=HOPS)
    return [
        (
            one.job_type,
            "" if one.because == NO_CODE else one.because,
            one.fault,
            one.count,
            one.since,
            len(one.tenants),
            False,
        )
        for one in found
    ]


def digests(scope: Scope, group: GroupName, *, take: int) -> list[bytes]:
    """The digests of a group's oldest items."""
    params = {"tenants": tenants_of(scope), "take": take, "because": group.reason or NO_CODE, **asdict(group)}
    return [bytes(digest) for (digest,) in _run("first_run_members" if group.first_run else "members", params)]


def members(scope: Scope, group: GroupName) -> Members:
    """The oldest items of one group, at most SHOWN, each with the newest check of its payload."""
    at = database_clock()
    digests_found = digests(scope, group, take=SHOWN + 1)
    rows = rows_of(digests_found[:SHOWN], at=at)
    checks = newest_checks([row.stored for row in rows], at=at)
    return Members(
        at=at,
        facts=_Facts(()).of(group.job_type),
        reason=group.reason,
        fault=group.fault,
        first_run=group.first_run,
        members=tuple(Member(row=row, payload_check=checks.get(row.stored.item_id)) for row in rows),
        more=len(digests_found) > SHOWN,
    )


def refusals(verbs: Sequence[str], *, job_type: str) -> Mapping[str, str | None]:
    """For each verb, why this person cannot use it on any item of a job type. None: the person may in some tenant."""
    asked = "SELECT v, fencewatch.refused_everywhere(v, %(job_type)s) FROM unnest(%(verbs)s::text[]) v"
    return dict(run(asked, {"verbs": list(verbs), "job_type": job_type}))


def may_see_to() -> bool:
    """Whether this person may mark refusals as seen in any tenant."""
    return bool(run("SELECT fencewatch.may_somewhere('see_to')", {})[0][0])


class _Facts:
    """The job types by name, read once, and whether a team of the person owns them."""

    def __init__(self, teams: Sequence[str]) -> None:
        self._teams = set(teams)
        self._known = {name: facts_of(name, row) for name, row in registered_types().items()}

    def of(self, name: str) -> JobFacts:
        return self._known.get(name) or facts_of(name, None)

    def ours(self, name: str) -> bool:
        facts = self.of(name)
        return not self._teams or not facts.registered or facts.producer_team in self._teams

    def groups(self, rows: Sequence[tuple[Any, ...]], *, first_run: bool) -> tuple[Group, ...]:
        return tuple(
            Group(
                facts=self.of(name),
                reason=reason,
                fault=fault,
                first_run=first_run,
                count=min(count, CAP) if capped else count,
                capped=capped,
                tenants=tenants,
                oldest_at=oldest,
            )
            for name, reason, fault, count, oldest, tenants, capped in rows
            if self.ours(name)
        )


def tenants_of(scope: Scope) -> list[bytes]:
    """The digests of the tenants that a person may see."""
    if not scope.sees_all:
        return list(scope.tenants)
    return [digest for (digest,) in run("SELECT tenant_digest FROM fencewatch.tenant", {})]


def _run(name: str, params: dict[str, Any]) -> list[tuple[Any, ...]]:
    return run(statements(_SQL)[name], params)
