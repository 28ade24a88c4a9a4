"""The producer teams' inbox page: quarantined items, items that need approval to run, and rejected messages."""

import datetime
import functools
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.current_database import shown_name
from fencewatch.workitems.db.statements import fetch_all, fetch_row, fetch_value, statements
from fencewatch.workitems.mirror.profiles.profile_file import built_in_names, invalid_payload_example
from fencewatch.workitems.queries.common.cause_labels import NO_CODE
from fencewatch.workitems.queries.common.job_facts import JobFacts, facts_of, registered_types
from fencewatch.workitems.queries.common.payload_checks import CheckRun, newest_checks
from fencewatch.workitems.queries.common.reading import in_parts, items_clock, stamp_of
from fencewatch.workitems.queries.common.rows import Row, rows_of
from fencewatch.workitems.queries.common.scope import CAP, Scope
from fencewatch.workitems.queries.common.waiting import tallies
from fencewatch.workitems.queries.inbox.refusals import NAMED, Conflict, Refused, Rejected, refused
from fencewatch.workitems.queries.status.unseen import unseen
from fencewatch.workitems.queries.work.duplicates import Producer, producers
from fencewatch.workitems.states import State

SHOWN = 100  # items per page of a group
HOPS = 2_000  # maximum groups scanned, across all tenants

_SQL = Path(__file__).with_name("inbox.sql")
# Each action, with the codes by which an attached table bars it for all rows, and by which this user is barred from it.
_BARS = """
SELECT v, (SELECT CASE WHEN a.read_only <> '' THEN 'read_only' ELSE 'not_in_profile' END
             FROM fencewatch.attachment a WHERE fencewatch.table_bars(v)),
       CASE WHEN %(job_type)s::text IS NOT NULL THEN fencewatch.refused_everywhere(v, %(job_type)s)
            WHEN NOT EXISTS (SELECT FROM fencewatch.verb_right r JOIN fencewatch.membership m USING (role)
                              WHERE r.verb = v AND m.user_id = (SELECT fencewatch.context_user()))
            THEN 'not_permitted' END
  FROM unnest(%(verbs)s::text[]) v
"""
_WITHOUT_QUARANTINE = """
SELECT coalesce(names #>> '{library,name}', ''), names ->> 'source'
  FROM fencewatch.attachment
 WHERE names ? 'key' AND NOT names -> 'columns' ? 'invalid_payload' AND names #>> '{columns,state}' !~ 'quarantined'
"""


@dataclass(frozen=True, kw_only=True)
class Group:
    """A line of the inbox page. It counts similar items of one job type that await their producer team."""

    facts: JobFacts
    reason: str
    fault: str
    first_run: bool  # true: the items need approval to run; false: they are quarantined with the same payload error
    count: int
    capped: bool
    tenants: int
    oldest_at: datetime.datetime
    database: str = field(default_factory=shown_name)

    @property
    def count_text(self) -> str:
        """The count for display: `1,234` or `10,000+`."""
        return f"{self.count:,}{'+' if self.capped else ''}"


@dataclass(frozen=True, kw_only=True)
class GroupName:
    """The fields that identify a group of items on the inbox page, such as those with the same payload error."""

    job_type: str
    reason: str
    fault: str
    first_run: bool


@dataclass(frozen=True, kw_only=True)
class Inbox:
    """The data of the inbox page, which lists the items and messages that await a producer team's decision."""

    at: datetime.datetime
    teams: tuple[str, ...]  # the producer teams shown; empty means all
    groups: tuple[Group, ...]
    first_runs: tuple[Group, ...]
    conflicts: tuple[Refused[Conflict], ...]
    rejected: tuple[Refused[Rejected], ...]
    twins: tuple[Producer, ...]
    left_out: tuple[str, ...]  # sections that timed out

    @property
    def is_empty(self) -> bool:
        """True if all sections loaded and there is nothing to decide or mark as seen."""
        return not (self.groups or self.first_runs or self.conflicts or self.rejected or self.left_out)

    @functools.cached_property
    def stamp(self) -> str:
        """A hash of the displayed data, which polling uses to detect changes."""
        waiting = [
            (g.database, g.facts.name, g.reason, g.fault, g.count, g.oldest_at)
            for g in (*self.groups, *self.first_runs)
        ]
        return stamp_of(
            self.at, waiting, self.conflicts, self.rejected, self.twins, self.teams, self.left_out, bucket_seconds=60
        )


@dataclass(frozen=True, kw_only=True)
class Member:
    """One item in a group on the producer teams' inbox page, with the latest validation of its payload."""

    row: Row
    payload_check: CheckRun | None

    @property
    def seen(self) -> str:
        """The value of this item's checkbox on the inbox page: `digest:fence`, with the fence that the user saw."""
        return f"{self.row.full}:{self.row.fence}"


@dataclass(frozen=True, kw_only=True)
class Members:
    """The oldest items of a group on the producer teams' inbox page. `more` is true if the group has further items."""

    at: datetime.datetime
    facts: JobFacts
    reason: str
    fault: str
    first_run: bool
    members: tuple[Member, ...]
    more: bool

    @property
    def stamp(self) -> str:
        """A hash of the displayed data, which polling uses to detect changes."""
        shown = [(member.seen, member.payload_check) for member in self.members]
        return stamp_of(self.at, shown, self.more, bucket_seconds=60)


def inbox(scope: Scope, teams: tuple[str, ...] = ()) -> Inbox:
    """Return the inbox of these producer teams, or of all teams. Users with the same `scope` get the same result."""
    at = items_clock()
    tenants = tenants_of(scope)
    params = {"tenants": tenants, "hops": HOPS, "cap": CAP, "named": NAMED}
    params["tenants_or_none"] = [*tenants, b""] if scope.sees_all else tenants
    facts = _Facts(teams)
    with in_parts() as parts:
        quarantined = parts.read("invalid payloads", lambda: _quarantined(scope)) or []
        first_runs = parts.read("first runs", lambda: _query("first_runs", params)) or []
        conflicts = parts.read("conflicts", lambda: _query("conflicts", params)) or []
        rejected = parts.read("refused messages", lambda: _query("rejected", params)) or []
        twins = parts.read("suspected duplicates", lambda: producers(tenants)) or ()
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
    """Count quarantined items by job type and error, as rows with the same columns as the SQL query `first_runs`."""
    found, _ = tallies(scope, [State.QUARANTINED], maximum=HOPS)
    reasons = {NO_CODE: ""}
    return [
        (t.job_type, reasons.get(t.because, t.because), t.fault, t.count, t.since, len(t.tenants), False) for t in found
    ]


def digests(scope: Scope, group: GroupName, *, take: int) -> list[bytes]:
    """Return the digests of the oldest `take` items of a group on the producer teams' inbox page."""
    params = {"tenants": tenants_of(scope), "take": take, "because": group.reason or NO_CODE, **asdict(group)}
    params["any_code"] = bool(group.fault) and is_mirror()  # as in fencewatch.cause_code
    return [bytes(digest) for (digest,) in _query("first_run_members" if group.first_run else "members", params)]


def members(scope: Scope, group: GroupName) -> Members:
    """Return the oldest `SHOWN` items of an inbox group, each with its latest payload check."""
    at = items_clock()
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


def refusals(verbs: Sequence[str], *, job_type: str | None = None) -> Mapping[str, str | None]:
    """Map each action in `verbs` to the code for why this user may not perform it. None if any tenant permits it.

    Without a `job_type`, producer teams do not count.
    """
    found = fetch_all(_BARS, {"verbs": list(verbs), "job_type": job_type}, using=DASHBOARD)
    return {verb: of_user or of_table for verb, of_table, of_user in found}


def permitted(verbs: Sequence[str]) -> set[str]:
    """Return those of the actions in `verbs` that this user's roles permit in any tenant. A read-only mirror has none."""
    return {verb for verb, because in refusals(verbs).items() if because is None}


class HowToQuarantine(NamedTuple):
    """The example of `read.invalid_payload` that an empty inbox shows. Only built-in queues have one."""

    extends: str  # the built-in profile, unless a file extends it already
    example: str


def how_to_quarantine() -> HowToQuarantine | None:
    """Return None unless a table is attached under a profile that sees failed jobs, and does not mention quarantine."""
    found = fetch_row(_WITHOUT_QUARANTINE, using=DASHBOARD) if is_mirror() else None
    if not found or "dead" in unseen().states:
        return None
    library, source = found
    example = invalid_payload_example(library) if library in built_in_names() else ""
    return HowToQuarantine(extends=library if source == library else "", example=example)


def teams_to_show(own: tuple[str, ...]) -> tuple[str, ...]:
    """Return a member's teams, and those about whose payloads every approver decides. No team means all teams."""
    if not own:
        return ()
    sql = (
        "SELECT t.team FROM (SELECT producer_team, min(name) FROM fencewatch.job_type"
        " WHERE name <> 'legacy' AND name NOT LIKE %s GROUP BY 1) t (team, job_type)"
        " WHERE fencewatch.refused_everywhere('approve', t.job_type) IS NULL"
    )
    return tuple(sorted({*own, *(team for (team,) in fetch_all(sql, ["% (drill)"], using=DASHBOARD))}))


def with_hashes(lines: Sequence[Refused[Any]]) -> set[tuple[str, str]]:
    """Return the tenant and job type of each line whose hashes this user sees: they may reveal its payloads."""
    sql = (
        "SELECT DISTINCT * FROM unnest(%s::text[], %s::text[]) l (tenant, job_type)"
        " WHERE fencewatch.may_reveal_payloads(decode(nullif(l.tenant, ''), 'hex'), l.job_type)"
    )
    named = [[line.tenant for line in lines], [line.job_type for line in lines]]
    return set(fetch_all(sql, named, using=DASHBOARD)) if lines else set()


def may_reveal_payloads(tenant: bytes) -> bool:
    """Return whether this user's roles permit revealing a tenant's payloads. A job type's team may still bar it."""
    sql = "SELECT fencewatch.person_may('reveal', %(tenant)s) AND fencewatch.person_may('reveal_payload', %(tenant)s)"
    return bool(fetch_value(sql, {"tenant": tenant}, using=DASHBOARD))


def may_see_to() -> bool:
    """Return whether this user may mark rejected messages and conflicts as seen in any tenant."""
    return bool(fetch_value("SELECT fencewatch.may_somewhere('see_to')", using=DASHBOARD))


class _Facts:
    """The job types' facts, loaded once for the inbox page. `ours` tells whether `teams` should see a job type."""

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
    """Return the digests of all tenants in `scope`."""
    if not scope.sees_all:
        return list(scope.tenants)
    return [digest for (digest,) in fetch_all("SELECT tenant_digest FROM fencewatch.tenant", using=DASHBOARD)]


def _query(name: str, params: dict[str, Any]) -> list[tuple[Any, ...]]:
    return fetch_all(statements(_SQL)[name], params, using=DASHBOARD)
