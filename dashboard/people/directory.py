"""The accounts that an administrator sees, and changes to them. The rules are in workitems/features/accounts/people.sql.

Call these functions inside the administrator's `operator_context`, on the shard `main`.
"""

import datetime
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import groupby
from typing import Any, Literal, NamedTuple

from fencewatch.dashboard.people.access import Person, Tenant, tenant_of
from fencewatch.dashboard.people.signed_calls import signed_call
from fencewatch.dashboard.people.ties import State
from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.db.tenancy import MEMBER_ROLES

type Change = Literal["give", "take", "end", "close", "reopen"]

ALL_TENANTS = "all"  # in forms, instead of a digest
_PEOPLE = """
SELECT user_id, username, email, is_active, is_closed, last_login, ways_in, to_json(roles), to_json(teams), is_whole,
       state, coalesce(unverified_email, ''), matches
  FROM fencewatch.people(%s, %s, %s, %s, %s, %s, %s) WITH ORDINALITY p, fencewatch.account_marks(user_id)
 ORDER BY p.ordinality
"""


@dataclass(frozen=True, kw_only=True)
class Right:
    """A role in one tenant or in all (`tenant` is None), or a place in a team."""

    role: str = ""
    tenant: Tenant | None = None
    team: str = ""
    ends_at: datetime.datetime | None = None
    from_group: str | None = None  # the identity provider's group that gives it

    @property
    def key(self) -> str:
        """The value of this right's checkbox."""
        return f"team:{self.team}" if self.team else f"{self.role}:{self.tenant.full if self.tenant else ALL_TENANTS}"

    @property
    def where(self) -> str:
        """The name of the role's tenant."""
        return self.tenant.label if self.tenant else "all tenants"


@dataclass(frozen=True, kw_only=True)
class Account:
    """A user as one administrator sees it: with the roles in that administrator's tenants only."""

    user_id: int
    username: str
    email: str
    unverified_email: str  # the provider's claim, if it has not verified it
    state: State
    is_active: bool
    is_closed: bool  # by an administrator; a host project can also deactivate it
    last_login: datetime.datetime | None
    ways_in: tuple[str, ...]
    roles: tuple[Right, ...]
    teams: tuple[Right, ...]
    is_whole: bool  # the administrator has every tenant in which it has a role; set only by `account_of`
    is_self: bool

    @property
    def is_email_unverified(self) -> bool:
        """True if the address that pages show is one that the provider has not verified."""
        return bool(self.unverified_email) and self.email in ("", self.unverified_email)

    @property
    def signs_in_with(self) -> str:
        """The account's ways in, for display."""
        if options.PEOPLE_TABLE and "project account" not in self.ways_in:
            return "Nothing: not an account of your project"
        return ", ".join(self.ways_in).capitalize()

    @property
    def by_role(self) -> list[tuple[str, list[Right]]]:
        """Each role with the rights that make it up, one for each tenant."""
        return [(role, list(rights)) for role, rights in groupby(self.roles, key=lambda right: right.role)]

    @property
    def next_end(self) -> datetime.datetime | None:
        """The earliest end date that was set by hand."""
        ends = (right.ends_at for right in (*self.roles, *self.teams) if right.ends_at and not right.from_group)
        return min(ends, default=None)


class Result(NamedTuple):
    """The outcome of a change (applied, refused or busy), its reason code, and the id of the changed account."""

    outcome: str
    because: str | None
    user_id: int | None


def accounts(
    person: Person,
    *,
    search: str = "",
    role: str = "",
    tenant: bytes = b"",
    status: str = "",
    after: str = "",
    limit: int,
) -> tuple[list[Account], int]:
    """Return the accounts whose names come after `after`, and the number that match on all pages."""
    filters = [value or None for value in (search, role, tenant, status, after)]
    rows = fetch_all(_PEOPLE, [None, *filters, limit], using=DASHBOARD)
    return [_account(person, row) for row in rows], rows[0][-1] if rows else 0


def account_of(person: Person, user_id: int) -> Account | None:
    """Return an account, or None if it does not exist or this administrator does not see it."""
    rows = fetch_all(_PEOPLE, [user_id, *[None] * 5, 1], using=DASHBOARD) if user_id < 2**63 else []
    return _account(person, rows[0]) if rows else None


def _account(person: Person, row: tuple[Any, ...]) -> Account:
    user_id, username, email, is_active, is_closed, last_login, ways_in, roles, teams, is_whole, state, claimed, _ = row
    held = (
        Right(
            role=role, tenant=digest and tenant_of(bytes.fromhex(digest), label), ends_at=_time(end), from_group=group
        )
        for role, digest, label, end, group in roles
    )
    return Account(
        user_id=user_id,
        username=username,
        email=email,
        unverified_email=claimed,
        state=state,
        is_active=is_active,
        is_closed=is_closed,
        last_login=last_login,
        ways_in=tuple(ways_in),
        roles=tuple(sorted(held, key=lambda one: (MEMBER_ROLES.index(one.role), one.tenant is not None, one.where))),
        teams=tuple(Right(team=team, ends_at=_time(end), from_group=group) for team, end, group in teams),
        is_whole=is_whole,
        is_self=user_id == person.user_id,
    )


def _time(text: str | None) -> datetime.datetime | None:
    if text is None or text == "infinity":
        return None
    return datetime.datetime.fromisoformat(text).astimezone(datetime.UTC)


def administered_tenants() -> list[Tenant]:
    """Return the tenants in which the user may give roles, ordered by name."""
    rows = fetch_all("SELECT tenant_digest, label FROM fencewatch.administered_tenants()", using=DASHBOARD)
    return sorted((tenant_of(*row) for row in rows), key=lambda tenant: (tenant.label.casefold(), tenant.digest))


def producer_teams() -> list[str]:
    """Return the names of the producer teams that job types name."""
    return [team for (team,) in fetch_all("SELECT * FROM fencewatch.producer_teams() ORDER BY 1", using=DASHBOARD)]


def administer(
    person: Person,
    change: Change,
    user: int | str,
    *,
    roles: Iterable[tuple[str, bytes | None]] = (),
    teams: Iterable[str] = (),
    until: datetime.datetime | None = None,
    reason: str,
) -> Result:
    """Change the account with this id or exact name, with an audit entry also for a refusal.

    `roles` are pairs of a role and a tenant's digest, or None for all tenants. The context must be writable.
    """
    asked = {
        "change": change,
        "name" if isinstance(user, str) else "user": user,
        "roles": [{"role": role, "tenant": tenant} for role, tenant in roles],
        "teams": list(teams),
        "until": until,
        "reason": reason,
    }
    return Result(*signed_call("administer", asked, user_id=person.user_id))
