"""Tenant isolation for signed-in users.

The dashboard queries the database only inside `operator_context`, a transaction that carries a signed list of the
user's tenants (the "context"). The web process signs the list, and PostgreSQL's row-level security verifies it. The
signature is valid for one connection and 30 seconds, so a stolen copy is useless.
"""

import contextlib
import functools
import hashlib
import hmac
import time
from collections.abc import Buffer, Callable, Iterable, Iterator
from dataclasses import dataclass, field

from django.db import OperationalError, connections, transaction
from django.db.models import QuerySet
from psycopg.errors import LockNotAvailable, QueryCanceled
from psycopg_pool import PoolTimeout
from structlog.contextvars import get_contextvars

from fencewatch.dashboard.people import high_water, sources
from fencewatch.dashboard.people.tokens import Token
from fencewatch.version import __version__
from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.pooled_connection import PooledConnection
from fencewatch.workitems.db.statements import fetch_all, fetch_row
from fencewatch.workitems.db.tenancy import ADMINISTRATOR
from fencewatch.workitems.db.tenant_names import TenantNames
from fencewatch.workitems.errors import FencewatchError, RightsExpired
from fencewatch.workitems.features.accounts import host_users
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.models import Tenant as TenantRow
from fencewatch.workitems.queries.approvals.approval_requests import requests_to_decide
from fencewatch.workitems.queries.common.reading import in_parts
from fencewatch.workitems.queries.common.scope import Scope

CONTEXT_SECONDS = 30
STATEMENT_MILLISECONDS = 5_000
TENANTS_LISTED = 500  # the maximum in a drop-down list
# Sets the signed context and reads the user's permissions under it, in one round trip.
_PERMISSIONS = """
SELECT ARRAY(SELECT m.tenant_digest FROM fencewatch.membership m WHERE m.user_id = %(person)s ORDER BY m.membership_id),
       ARRAY(SELECT m.role FROM fencewatch.membership m WHERE m.user_id = %(person)s ORDER BY m.membership_id),
       ARRAY(SELECT m.team FROM fencewatch.team_member m WHERE m.user_id = %(person)s ORDER BY m.team),
       fencewatch.rights_expired(), fencewatch.suspension()
  FROM set_config('fencewatch.context', %(context)s, true)
"""
_MENU = """
SELECT ARRAY(SELECT (SELECT t.label FROM fencewatch.tenant t WHERE t.tenant_digest = own.digest)
               FROM unnest(%(tenants)s::bytea[]) AS own (digest)),
       fencewatch.may_somewhere('read_audit'), a.digests, a.labels, c.is_unconfirmed, c.waiting
  FROM fencewatch.own_confirmations() c,
       (SELECT coalesce(array_agg(tenant_digest), '{}'), coalesce(array_agg(label), '{}')
          FROM fencewatch.own_administration()) a (digests, labels)
"""


class TooSlow(FencewatchError):
    """The database stopped a slow query. Use more filters or a shorter time, then try again."""


class Busy(TooSlow):
    """All database connections are in use. Wait a few seconds, then try again."""


class ReadOnlyToken(FencewatchError):
    """This token is read-only. To act, create a token with the scope `act`."""


@dataclass(frozen=True, kw_only=True)
class Tenant:
    """A tenant's digest and display name, without its real id."""

    digest: bytes
    label: str
    short: str

    @property
    def full(self) -> str:
        """The tenant's full digest in hexadecimal, for query strings."""
        return full(self.digest)


@dataclass(frozen=True, kw_only=True)
class Membership:
    """A role in one tenant, or in all tenants if `tenant_digest` is None."""

    tenant_digest: bytes | None
    role: str


@dataclass(frozen=True, kw_only=True)
class Menu:
    """The user's roles and audit permission, as shown in the page header."""

    roles: tuple[tuple[str, str], ...]  # pairs of role and tenant name
    reads_audit: bool  # in at least one tenant
    administers: bool  # at least one tenant
    administers_all: bool
    is_unconfirmed: bool  # the user's own account
    to_confirm: int  # the unconfirmed accounts in tenants that the user administers or audits


@dataclass(frozen=True, kw_only=True)
class Person:
    """A signed-in user, with the user's roles and visible tenants."""

    user_id: int
    username: str = ""
    memberships: tuple[Membership, ...] = ()
    teams: tuple[str, ...] = ()  # producer teams
    sees_all: bool = False
    since: float = 0.0  # time.monotonic() when the context got its connection
    source: sources.Source | None = None  # only if the database has a replica
    suspension: str | None = None  # the reason, if the database is suspended
    is_authenticated: bool = True
    # Gives the open context its full time again, for work of many statements.
    renew: Callable[[], None] = field(default=lambda: None, compare=False, repr=False)

    @property
    def roles(self) -> frozenset[str]:
        """The roles that the user holds in any tenant."""
        return frozenset(membership.role for membership in self.memberships)

    @functools.cached_property
    def menu(self) -> Menu:
        """The user's roles and audit permission for the page header, queried once and then cached."""
        labels, reads_audit, administered, their_labels, is_unconfirmed, to_confirm = fetch_row(
            _MENU, {"tenants": [one.tenant_digest for one in self.memberships]}, using=DASHBOARD
        )
        held = [*self.memberships, *(Membership(tenant_digest=one, role=ADMINISTRATOR) for one in administered)]
        roles = (
            (one.role, tenant_of(one.tenant_digest, label).label if one.tenant_digest else "all tenants")
            for one, label in zip(held, labels + their_labels, strict=True)
        )
        return Menu(
            roles=tuple(roles),
            reads_audit=reads_audit,
            administers=bool(administered),
            administers_all=None in administered,
            is_unconfirmed=is_unconfirmed,
            to_confirm=to_confirm,
        )

    @property
    def has_role(self) -> bool:
        """True if the user has any role, even if only that of an administrator."""
        return bool(self.memberships) or self.menu.administers

    @property
    def confirms_accounts(self) -> bool:
        """True for an administrator or auditor of at least one tenant."""
        return self.menu.administers or "auditor" in self.roles

    @functools.cached_property
    def tenants(self) -> tuple[Tenant, ...]:
        """The first `TENANTS_LISTED` visible tenants, ordered by name. Use it inside `operator_context`."""
        sql = f"SELECT i.tenant_digest, i.label FROM fencewatch.tenant i WHERE {self.scope.condition} ORDER BY 2, 1"  # noqa: S608
        return tuple(
            tenant_of(*row) for row in fetch_all(f"{sql} LIMIT {TENANTS_LISTED}", self.scope.params, using=DASHBOARD)
        )

    @functools.cached_property
    def scope(self) -> Scope:
        """The set of tenants that this user may see, as a `Scope` for filtering queries."""
        if self.sees_all:
            return Scope(sees_all=True)
        return Scope(tenants=tuple(sorted({one.tenant_digest for one in self.memberships if one.tenant_digest})))

    @property
    def tenant_names(self) -> TenantNames:
        """The names of all visible tenants, not only of those in `tenants`. Use it inside `operator_context`."""
        if len(self.tenants) < TENANTS_LISTED:
            return names_of_tenants(self.tenants)
        return TenantNames.for_dashboard({bytes(row.tenant_digest): row.label for row in self._tenant_rows()})

    def labels(self, digests: Iterable[Buffer]) -> dict[bytes, str]:
        """Return these tenants' display names by digest, omitting erased ones. Call it inside `operator_context`."""
        rows = self._tenant_rows().filter(tenant_digest__in={bytes(digest) for digest in digests})
        return {bytes(row.tenant_digest): str(row) for row in rows}

    def _tenant_rows(self) -> QuerySet[TenantRow]:
        return TenantRow.objects.for_all() if self.sees_all else TenantRow.objects.for_tenants(self.scope.tenants)

    @functools.cached_property
    def requests_to_decide(self) -> int | None:
        """The number of approval requests that the user may decide: None on timeout, 0 outside a transaction."""
        if not connections[DASHBOARD].in_atomic_block:
            return 0
        with in_parts() as parts:
            return parts.read("requests", requests_to_decide)


def sign_context(
    *,
    key: bytes,
    user_id: int,
    sees_all: bool,
    tenants: Iterable[bytes],
    expires_at: int,
    backend_pid: int,
    token: Token | None = None,
) -> str:
    """Return the signed string that tells PostgreSQL's row-level security which tenants a user may see.

    Its format is `1|user|all or some|tenant digests|expiry in epoch seconds|backend pid|hmac`, followed by
    `|token id:scope` if the user came by a token.
    """
    digests = ",".join(sorted(tenant.hex() for tenant in tenants))
    body = f"1|{user_id}|{'all' if sees_all else 'some'}|{digests}|{expires_at}|{backend_pid}"
    more = f"|{token.token_id}:{token.scope}" if token else ""
    return f"{body}|{hmac.new(key, (body + more).encode(), hashlib.sha256).hexdigest()}{more}"


def _signed_time(at: int, *, user_id: int, expires_at: int, backend_pid: int) -> str:
    """Return the time of a sign-in, signed for one context (operations/recent_sign_in.sql)."""
    message = f"signed in|{user_id}|{expires_at}|{backend_pid}|{at}"
    return f"{at}|{hmac.new(options.CONTEXT_KEY or b'', message.encode(), hashlib.sha256).hexdigest()}"


@contextlib.contextmanager
def operator_context(
    user_id: int,
    *,
    username: str = "",
    writes: bool = False,
    is_poll: bool = False,
    token: Token | None = None,
    tenant: bytes | None = None,
    only_searches: bool = False,
    signed_in_at: float | None = None,
) -> Iterator[Person]:
    """Open a transaction in which row-level security shows only this user's tenants.

    By default it is read-only and uses one snapshot; pass `writes` to perform actions. The context ends with the
    transaction, or after 30 seconds. Do not nest it or keep it open while a streaming response is sent.
    A `token` limits it to the token's scope. A read-only token may write only the record of a search (`only_searches`).
    `tenant` limits it to that one of the user's tenants.
    `signed_in_at`, in epoch seconds, is for job types that demand a recent sign-in. It is ignored with a token.
    Raises: TooSlow if a statement takes more than 5 seconds; Busy if no connection is free; PeopleUnreadable;
    RightsExpired; ReadOnlyToken.
    """
    if token and writes and not (token.may_act or only_searches):
        raise ReadOnlyToken
    try:
        if writes and options.PEOPLE_TABLE:
            host_users.refresh()  # refresh all accounts, because a two-person approval also checks the other user's
        high_water.compare_once()
        with (
            sources.chosen(user_id, writes=writes) as source,
            transaction.atomic(using=DASHBOARD, durable=True),
            connections[DASHBOARD].cursor() as cursor,
        ):
            since = time.monotonic()
            if not writes:
                # must come before the first query, which takes the snapshot
                cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY")
            cursor.execute(
                "SELECT pg_backend_pid(), floor(extract(epoch FROM clock_timestamp()))::bigint + %s,"
                " set_config('statement_timeout', %s, true), set_config('fencewatch.software_version', %s, true),"
                " set_config('fencewatch.request_id', %s, true), set_config('jit', 'off', true)",
                [
                    CONTEXT_SECONDS,
                    str(STATEMENT_MILLISECONDS),
                    __version__,
                    str(get_contextvars().get("request_id", "")),
                ],
            )
            backend_pid, expires_at, *_ = cursor.fetchone() or (0, 0)
            sources.set_position(source, writes=writes)

            signed = functools.partial(
                sign_context,
                key=options.CONTEXT_KEY or b"",  # the dashboard's settings require a key
                user_id=user_id,
                expires_at=expires_at,
                backend_pid=backend_pid,
                token=token,
            )
            # Sign twice: without tenants to read the user's memberships, then with the tenants that they grant.
            own = {"context": signed(sees_all=False, tenants=()), "person": user_id}
            digests, roles, teams, are_expired, suspension = fetch_row(_PERMISSIONS, own, using=DASHBOARD)
            if are_expired:
                raise RightsExpired
            if token and token.tenants is not None:
                digests, roles = _within(token.tenants, digests, roles)
            if tenant:
                digests, roles = _within((tenant,), digests, roles)
            sees_all = None in digests
            signed = functools.partial(signed, sees_all=sees_all, tenants=() if sees_all else set(digests))
            cursor.execute("SELECT FROM set_config('fencewatch.context', %s, true)", [signed()])
            if writes and signed_in_at is not None and token is None:
                proof = _signed_time(int(signed_in_at), user_id=user_id, expires_at=expires_at, backend_pid=backend_pid)
                cursor.execute("SELECT FROM set_config('fencewatch.signed_in', %s, true)", [proof])
            rights = zip(digests, roles, strict=True)
            person = Person(
                user_id=user_id,
                username=username,
                memberships=tuple(Membership(tenant_digest=digest, role=role) for digest, role in rights),
                sees_all=sees_all,
                teams=tuple(teams),
                since=since,
                source=source,
                suspension=suspension,
                renew=functools.partial(_renew, signed),
            )
            if not is_poll:
                _ = person.menu  # load it now, because the 404 page is rendered after the context has ended
            yield person
    except OperationalError as error:
        if isinstance(error.__cause__, QueryCanceled if writes else QueryCanceled | LockNotAvailable):
            raise TooSlow from error
        if isinstance(error.__cause__, PoolTimeout) and not PooledConnection.found_disk_full:
            raise Busy from error
        raise


def _renew(signed: Callable[..., str]) -> None:
    (now,) = fetch_row("SELECT floor(extract(epoch FROM clock_timestamp()))::bigint", using=DASHBOARD)
    context = signed(expires_at=now + CONTEXT_SECONDS)
    fetch_row("SELECT set_config('fencewatch.context', %s, true)", [context], using=DASHBOARD)


def _within(
    tenants: tuple[bytes, ...], digests: list[bytes | None], roles: list[str]
) -> tuple[list[bytes | None], list[str]]:
    """Return the tenants and roles of the memberships within `tenants`. A role in all tenants becomes one in each."""
    pairs = [(one, role) for own, role in zip(digests, roles, strict=True) for one in tenants if own in (None, one)]
    return [one for one, _ in pairs], [role for _, role in pairs]


def tenant_of(digest: bytes, label: str) -> Tenant:
    """Return a tenant, named by its short digest if it has no label."""
    short = show(digest, prefix="tn")
    return Tenant(digest=digest, label=label or short, short=short)


def names_of_tenants(tenants: Iterable[Tenant]) -> TenantNames:
    """Return the names by which a user can choose among these tenants. Call it inside `operator_context`."""
    return TenantNames.for_dashboard({one.digest: "" if one.label == one.short else one.label for one in tenants})
