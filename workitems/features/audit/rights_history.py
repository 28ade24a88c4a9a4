"""The periods in which users had roles, teams and permissions, derived from the audit log and today's rows.

Where an entry is missing, a right gets the widest period that fits the record, so that a review never overlooks it.
"""

import datetime
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.audit.entries import audit_scope
from fencewatch.workitems.features.audit.seal_status import seal_status
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.queries.common.offered import not_offered
from fencewatch.workitems.text.spreadsheets import csv_lines

RIGHTS_VERBS = (
    *("member_add", "member_remove", "member_change", "team_add", "team_remove", "team_change"),
    *("member_until", "team_until"),
    *("right_give", "right_take", "right_change", "account_deactivate", "account_activate", "account_delete"),
)
HEADINGS = (
    *("kind", "user", "user_name", "name", "role", "tenant"),
    *("since", "since_by", "since_entry", "until", "until_by", "until_entry"),
)
NOT_RECORDED = "not recorded"
_EARLIEST = datetime.datetime.min.replace(tzinfo=datetime.UTC)
_LATEST = datetime.datetime.max.replace(tzinfo=datetime.UTC)

type Names = Mapping[int, str]


@dataclass(frozen=True, kw_only=True)
class Change:
    """The beginning or end of a period. Without an entry, `at` is only a bound, or None if there is none."""

    at: datetime.datetime | None
    entry_id: int | None = None
    actor: int | None = None
    os_user: str | None = None
    db_role: str | None = None

    def by(self, names: Names) -> str:
        """Name the user, or the command's OS user or database role, that made this change, or say "end date"."""
        if self.entry_id is None:
            return self.db_role or NOT_RECORDED
        if self.actor is not None:
            return names.get(self.actor, f"user {self.actor}")
        return f"{self.os_user}, command" if self.os_user else self.db_role or ""


@dataclass(frozen=True, kw_only=True)
class Span:
    """A period in which a user had a `role`, was in a `team` or was `inactive`, or in which a role had a `permission`.

    `name` is that of the role, team or permission. `ended` is None while the period lasts.
    """

    kind: str
    user_id: int | None
    role: str
    name: str
    tenant_digest: bytes | None
    tenant: str
    began: Change
    ended: Change | None

    @property
    def bounds(self) -> tuple[datetime.datetime, datetime.datetime]:
        """The first moment of this period, and the first one after it."""
        return self.began.at or _EARLIEST, (self.ended and self.ended.at) or _LATEST

    @property
    def is_default(self) -> bool:
        """True for a permission that its role has had since the installation."""
        return self.kind == "permission" and self.began == Change(at=None)

    def overlaps(self, since: datetime.datetime, until: datetime.datetime) -> bool:
        """Return whether this period includes any moment from `since` to just before `until`."""
        first, end = self.bounds
        return max(first, since) < min(end, until)


@dataclass(frozen=True, kw_only=True)
class Rights:
    """The rights in force at any moment of a period. `gaps` are sentences on what is not known about that period."""

    since: datetime.datetime
    until: datetime.datetime
    roles: tuple[Span, ...]
    teams: tuple[Span, ...]
    permissions: tuple[Span, ...]
    inactive: tuple[Span, ...]
    gaps: tuple[str, ...]
    known_since: datetime.datetime | None

    @property
    def spans(self) -> tuple[Span, ...]:
        """All periods, of every kind."""
        return (*self.roles, *self.teams, *self.inactive, *self.permissions)

    @property
    def user_ids(self) -> set[int]:
        """The users who had these rights or changed them."""
        actors = (change.actor for span in self.spans for change in (span.began, span.ended) if change)
        return {number for number in (*actors, *(span.user_id for span in self.spans)) if number is not None}

    def only(self, *, user_id: int | None = None, permission: str = "") -> Rights:
        """Narrow to the roles of one user, or to those that included `permission` while their holder had them."""
        permissions = tuple(span for span in self.permissions if permission in ("", span.name))
        roles = tuple(
            role
            for role in self.roles
            if user_id in (None, role.user_id)
            and (not permission or any(one.role == role.role and self.meet(role, one) for one in permissions))
        )
        users, held = {role.user_id for role in roles}, {role.role for role in roles}
        return replace(
            self,
            roles=roles,
            teams=tuple(span for span in self.teams if span.user_id in users),
            inactive=tuple(span for span in self.inactive if span.user_id in users),
            permissions=tuple(span for span in permissions if user_id is None or span.role in held),
        )

    def meet(self, one: Span, other: Span) -> bool:
        """Return whether two periods share a moment within the period of these rights."""
        first, end = one.bounds
        return other.overlaps(max(first, self.since), min(end, self.until))


class _Fact(NamedTuple):
    """A row of the SQL function `rights_record`."""

    kind: str
    user_id: int | None
    role: str | None
    name: str | None
    tenant_digest: bytes | None
    label: str | None
    is_held: bool | None
    at: datetime.datetime | None
    entry_id: int | None
    actor: int | None
    os_user: str | None
    db_role: str | None


def rights_during(since: datetime.datetime, until: datetime.datetime, *, tenant: bytes | None = None) -> Rights:
    """Return the rights that were in force at any moment from `since` to just before `until`.

    They cover the tenants that the current user audits, or only `tenant`, and include the roles in all tenants.
    """
    sql = f"SELECT {', '.join(_Fact._fields)} FROM fencewatch.rights_record(%(tenant)s) ORDER BY entry_id NULLS LAST"  # noqa: S608
    rows = [] if audit_scope().only(tenant).is_empty else fetch_all(sql, {"tenant": tenant}, using=DASHBOARD)
    facts = [_Fact(*row) for row in rows]
    limits = {fact.kind: fact.at for fact in facts if fact.kind in ("start", "accounts")}
    by_right = defaultdict[tuple[object, ...], list[_Fact]](list)
    for fact in facts:
        if fact.is_held is not None:
            by_right[fact[:5]].append(fact)
    found = defaultdict[str, list[Span]](list)
    for same in by_right.values():
        found[same[0].kind] += [span for span in _spans(same, limits.get("accounts")) if span.overlaps(since, until)]
    useless = not_offered("permissions")  # they allow nothing here, so only a change to them is of interest
    found["permission"] = [
        span for span in found["permission"] if span.name not in useless or span.ended or not span.is_default
    ]
    ordered = {
        kind: tuple(
            sorted(found[kind], key=lambda span: (span.user_id, span.role, span.name, span.tenant, span.bounds))
        )
        for kind in ("role", "team", "permission", "inactive")
    }
    return Rights(
        since=since,
        until=until,
        roles=ordered["role"],
        teams=ordered["team"],
        permissions=ordered["permission"],
        inactive=ordered["inactive"],
        gaps=tuple(_gaps(facts, since, until)),
        known_since=limits.get("start"),
    ).only()


def _spans(facts: Sequence[_Fact], accounts_since: datetime.datetime | None) -> Iterator[Span]:
    """Yield the periods of one right, from its entries in order and, if it is held now, a last fact without an entry."""
    right = facts[0]
    digest = bytes(right.tenant_digest) if right.tenant_digest else None
    tenant = (right.label or show(digest, prefix="tn")) if digest else "all tenants" if right.kind == "role" else ""

    def span(began: Change, ended: Change | None) -> Span:
        names = {"role": right.role or "", "name": right.name or "", "tenant": tenant}
        return Span(kind=right.kind, user_id=right.user_id, tenant_digest=digest, began=began, ended=ended, **names)

    began = None
    # An account counts as active until it is known to be inactive, which again gives its rights the widest period.
    bound = accounts_since if right.kind == "inactive" else None
    for fact in facts:
        if fact.entry_id is None:
            if fact.is_held:
                yield span(began or Change(at=max(filter(None, (bound, fact.at)), default=None)), None)
            else:  # it has ended, and the keeper has not removed it yet
                yield span(began or Change(at=bound), Change(at=fact.at, db_role=fact.db_role))
            return
        change = Change(
            at=fact.at, entry_id=fact.entry_id, actor=fact.actor, os_user=fact.os_user, db_role=fact.db_role
        )
        if not fact.is_held:
            yield span(began or Change(at=bound), change)
            began, bound = None, fact.at
        elif began is None:
            began = change
        elif right.kind != "inactive":  # an inactive account can still be deleted
            yield span(began, Change(at=fact.at))
            began = change
    if began:
        yield span(began, Change(at=began.at if right.kind == "inactive" else None))


def _gaps(facts: Sequence[_Fact], since: datetime.datetime, until: datetime.datetime) -> Iterator[str]:
    sentences = {
        "start": "The audit log begins on {at}.",
        "accounts": "Deactivations of accounts are recorded since {at}. Before that, every account counts as active.",
        "unclear": "Entry {entry} changed a right by SQL on {at}, and does not say which. Earlier periods may be too wide.",
    }
    for fact in facts:
        if fact.kind in sentences and fact.at and fact.at > since:
            yield sentences[fact.kind].format(at=_written(fact.at), entry=fact.entry_id)
    if shards.current_shard() != shards.MAIN:
        yield "This database copies the rights from main, which records when and by whom they were changed."
    for restore in seal_status().restores if facts else ():
        if restore.since and restore.lost_until and restore.since < until and restore.lost_until > since:
            yield f"A restore lost the changes from {_written(restore.since)} to {_written(restore.lost_until)}."


def _written(at: datetime.datetime) -> str:
    return f"{at.astimezone(datetime.UTC):%Y-%m-%d %H:%M} UTC"


def rights_csv(rights: Rights, names: Names) -> str:
    """Format rights as a CSV file, with one line for each period and one of the kind `gap` for each gap."""

    def cells(change: Change | None) -> list[object]:
        if change is None:
            return ["", "", ""]
        at = change.at and change.at.astimezone(datetime.UTC).isoformat(timespec="microseconds")
        return [at, change.by(names), change.entry_id]

    def line(span: Span) -> list[object]:
        began = ["", "default", ""] if span.is_default else cells(span.began)
        who = [span.user_id, names.get(span.user_id or 0)]
        return [span.kind, *who, span.name, span.role, span.tenant, *began, *cells(span.ended)]

    gaps = (["gap", "", "", gap, *[""] * (len(HEADINGS) - 4)] for gap in rights.gaps)
    return csv_lines([HEADINGS, *map(line, rights.spans), *gaps])
