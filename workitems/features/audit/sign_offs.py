"""Sign-offs of reviews, and the periods that still lack one. Call everything here inside `operator_context`."""

import datetime
import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row
from fencewatch.workitems.features.audit.periods import Period
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.queries.common.scope import Scope

GRACE = datetime.timedelta(days=14)  # from the end of a period until its review is overdue
ALL_TENANTS = "all tenants"
_FIGURES = ("entries", "own_entries", "follow_ups", "exceptions", "unmarked")
type _Active = dict[Period, dict[bytes | None, str]]  # the names of the tenants with entries in each month
type Status = Literal["running", "empty", "due", "overdue", "signed"]


@dataclass(frozen=True, kw_only=True)
class SignOff:
    """One sign-off, for one tenant or for all (`tenant` is None). `entries` has the number signed for each month.

    `unmarked` of the `exceptions` had no mark then. Both are None for a sign-off from before schema 14.
    """

    entry_id: int
    at: datetime.datetime
    actor: int
    tenant: bytes | None
    period: Period
    seal: int
    entries: dict[Period, int]
    own_entries: int
    follow_ups: int
    exceptions: int | None
    unmarked: int | None
    note: str | None


@dataclass(frozen=True, kw_only=True)
class Missing:
    """A sign-off that a period lacks: the name of its tenant or ALL_TENANTS, and the months that it has to cover."""

    name: str
    months: tuple[Period, ...]
    due: datetime.datetime
    is_overdue: bool


@dataclass(frozen=True, kw_only=True)
class Standing:
    """The status of one period's review, the sign-offs that cover any part of it, and those that it lacks.

    `missing` begins with the sign-off that is due first, and `due` is that one's time.
    """

    period: Period
    status: Status
    due: datetime.datetime
    sign_offs: tuple[SignOff, ...]
    missing: tuple[Missing, ...]


@dataclass(frozen=True, kw_only=True)
class Draft:
    """The sign-off that the user can give now, unless `fault` has the code of an obstacle."""

    fault: str | None
    seal: int | None
    chained: str
    fingerprint: str  # of the figures, which must be the same when the user signs
    tenants: tuple[bytes | None, ...]  # (None,) for all tenants; empty if the user may not review
    entries: int
    own_entries: int
    follow_ups: int
    exceptions: int
    unmarked: int

    @property
    def scope(self) -> Scope:
        """The tenants whose entries the user may mark. They may be fewer than those that the user reads."""
        return Scope(sees_all=None in self.tenants, tenants=tuple(filter(None, self.tenants)))


def sign_offs(scope: Scope) -> list[SignOff]:
    """Return the sign-offs of the tenants in `scope`, oldest first."""
    rows = fetch_all(
        "SELECT i.entry_id, i.at, i.actor, i.tenant_digest, i.subject::text, t.reason"  # noqa: S608
        " FROM fencewatch.audit_entry i LEFT JOIN fencewatch.audit_text t ON t.entry_id = i.entry_id"
        f" WHERE i.verb = 'sign_off' AND i.outcome = 'applied' AND {scope.condition} ORDER BY i.at, i.entry_id",
        scope.params,
        using=DASHBOARD,
    )
    return [
        SignOff(
            entry_id=entry_id,
            at=at,
            actor=actor,
            tenant=tenant and bytes(tenant),
            period=Period.parse(signed["of"]),
            seal=signed["seal"],
            entries={Period.parse(month): figures["entries"] for month, figures in signed["by_month"].items()},
            own_entries=signed["own_entries"],
            follow_ups=signed["follow_ups"],
            exceptions=signed.get("exceptions"),
            unmarked=signed.get("unmarked"),
            note=note,
        )
        for entry_id, at, actor, tenant, subject, note in rows
        for signed in [json.loads(subject)]
    ]


class Calendar:
    """The reviews of the tenants in `scope` on the current shard, as of the time `at`.

    A month is signed once every tenant with entries in it is. A tenant's status and due date follow from its own
    sign-offs alone, so they are the same for all its auditors. "All tenants" is reviewed like one more tenant: its
    sign-off also covers the entries of no tenant, and counts other tenants' entries, so no tenant's bundle can hold it.
    """

    def __init__(self, scope: Scope, at: datetime.datetime) -> None:
        self._at, self._signed, self._active = at, sign_offs(scope), _tenants_by_month(scope, at)
        self._covered = {(month, one.tenant) for one in self._signed for month in one.entries}
        self._is_quarterly = {one.tenant: one.period.is_quarter for one in self._signed}  # by the last sign-off

    def standing(self, period: Period) -> Standing:
        """Return the status of a period."""
        signed = tuple(one for one in self._signed if one.entries.keys() & set(period.months))
        missing = self._missing(period, self._active)
        status: Status
        if period.until > self._at:
            status = "running"
        elif missing:
            status = "overdue" if missing[0].is_overdue else "due"
        else:
            status = "signed" if signed else "empty"
        due = missing[0].due if missing else period.until + GRACE
        return Standing(period=period, status=status, due=due, sign_offs=signed, missing=missing)

    def missing_of_single_tenants(self, period: Period) -> tuple[Missing, ...]:
        """Return the sign-offs that each tenant's own auditors see as missing, for an auditor of all tenants."""
        return self._missing(period, _single_tenants_in(period))

    def _missing(self, period: Period, active: _Active) -> tuple[Missing, ...]:
        """After a tenant's last sign-off was for a quarter, its months are due with their quarter."""
        if period.until > self._at:
            return ()
        lacking: dict[tuple[bytes | None, str], list[Period]] = {}
        for month in period.months:
            for tenant, name in active.get(month, {}).items():
                if (month, tenant) not in self._covered:
                    lacking.setdefault((tenant, name), []).append(month)
        found = []
        for (tenant, name), months in lacking.items():
            due = (period.quarter if self._is_quarterly.get(tenant) else period).until + GRACE
            found.append(Missing(name=name, months=tuple(months), due=due, is_overdue=self._at >= due))
        return tuple(sorted(found, key=lambda one: (one.due, one.name)))

    def standings(self) -> list[Standing]:
        """Return each quarter followed by its months, from the current month back to the first entry."""
        now = Period.month_of(self._at)
        found = []
        for number in range(now.first, min(self._active, default=now).first - 1, -1):
            month = Period(number)
            if month in (now, month.quarter.months[-1]):
                found.append(self.standing(month.quarter))
            found.append(self.standing(month))
        return found

    def overdue(self) -> list[Standing]:
        """Return the months whose review is overdue, oldest first."""
        return [one for one in map(self.standing, sorted(self._active)) if one.status == "overdue"]


def _tenants_by_month(scope: Scope, at: datetime.datetime) -> _Active:
    """Return the tenants with entries in each month (None for a scope of all), with one index probe for each pair."""
    within = "true" if scope.sees_all else "e.tenant_digest = m.tenant"
    rows = fetch_all(
        "WITH RECURSIVE months (tenant, at, next) AS ("  # noqa: S608
        " SELECT unnest(%(tenants)s::bytea[]), NULL::timestamptz, '2000-01-01T00:00Z'::timestamptz"
        " UNION ALL"
        " SELECT m.tenant, n.at, (date_trunc('month', n.at AT TIME ZONE 'UTC') + interval '1 month') AT TIME ZONE 'UTC'"
        "   FROM months m CROSS JOIN LATERAL (SELECT e.at FROM fencewatch.audit_entry e"
        f"   WHERE {within} AND e.at >= m.next AND e.at <= %(at)s ORDER BY e.at LIMIT 1) n)"
        " SELECT m.at, m.tenant, t.label FROM months m"
        " LEFT JOIN fencewatch.tenant t ON t.tenant_digest = m.tenant WHERE m.at IS NOT NULL",
        {"tenants": [None] if scope.sees_all else list(scope.tenants), "at": at},
        using=DASHBOARD,
    )
    return _by_month(rows)


def _single_tenants_in(period: Period) -> _Active:
    """Return every tenant with entries in each month of a period, with one index probe for each pair."""
    rows = fetch_all(
        "SELECT m.since, t.tenant_digest, t.label FROM fencewatch.tenant t"
        " CROSS JOIN unnest(%s::timestamptz[], %s::timestamptz[]) m (since, until)"
        " CROSS JOIN LATERAL (SELECT FROM fencewatch.audit_entry e WHERE e.tenant_digest = t.tenant_digest"
        "   AND e.at >= m.since AND e.at < m.until ORDER BY e.at LIMIT 1) e",
        [[month.since for month in period.months], [month.until for month in period.months]],
        using=DASHBOARD,
    )
    return _by_month(rows)


def _by_month(rows: Iterable[Sequence[Any]]) -> _Active:
    found: _Active = {}
    for at, digest, label in rows:
        tenant = digest and bytes(digest)
        name = (label or show(tenant, prefix="tn")) if tenant else ALL_TENANTS
        found.setdefault(Period.month_of(at), {})[tenant] = name
    return found


def draft(period: Period) -> Draft:
    """Return the sign-off that the user would give for a period, up to the newest seal."""
    fault, seal, chained, fingerprint, text = fetch_row(
        "SELECT fencewatch.sign_off_fault(%(period)s, s.seal_id, s.chained), s.seal_id, encode(s.chained, 'hex'),"
        " encode(sha256(convert_to(f::text, 'UTF8')), 'hex'), f::text FROM fencewatch.review_figures(%(period)s) f"
        " LEFT JOIN (SELECT seal_id, chained FROM fencewatch.audit_seal ORDER BY seal_id DESC LIMIT 1) s ON true",
        {"period": period.code},
        using=DASHBOARD,
    )
    figures = json.loads(text)
    return Draft(
        fault=fault,
        seal=seal,
        chained=chained or "",
        fingerprint=fingerprint,
        tenants=tuple(one["tenant"] and bytes.fromhex(one["tenant"]) for one in figures),
        **{name: sum(one[name] for one in figures) for name in _FIGURES},
    )


def sign_off(period: Period, *, seal: int, chained: bytes, fingerprint: bytes, note: str) -> str | None:
    """Sign off a period as its `Draft` described it. Return the code of the refusal, or None if it is signed."""
    sql = "SELECT because FROM fencewatch.sign_off(%s, %s::bigint, %s, %s, %s)"
    (because,) = fetch_row(sql, [period.code, seal, chained, fingerprint, note], using=DASHBOARD)
    return None if because is None else str(because)


def entries_since(signed: Sequence[SignOff], counts: dict[tuple[Period, bytes | None], int]) -> int:
    """Count the entries that arrived in a month after its last sign-off, as a transaction that commits late does.

    `counts` has the number of entries by month and tenant, where None stands for all tenants.
    """
    newest = {(month, one.tenant): entries for one in signed for month, entries in one.entries.items()}
    return sum(max(0, entries - newest[key]) for key, entries in counts.items() if key in newest)
