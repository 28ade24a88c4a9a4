"""What each person may see.

The pages read the database only inside `operator_context`. It opens a transaction with a context that names the
person's tenants. The web process signs the context, and PostgreSQL's row security checks it. The context is valid for
one connection and for 30 seconds, so a copy of it is useless.
"""

import contextlib
import functools
import hashlib
import hmac
import time
from collections.abc import Buffer, Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Concatenate, Protocol

from django.conf import settings
from django.db import OperationalError, connections, transaction
from django.db.models import QuerySet
from django.http import HttpRequest, HttpResponseBase, StreamingHttpResponse
from psycopg.errors import LockNotAvailable, QueryCanceled
from psycopg_pool import PoolTimeout
from structlog.contextvars import get_contextvars

from fencewatch.dashboard.people import high_water, sources
from fencewatch.dashboard.people.signed_out import is_htmx, signed_out
from fencewatch.version import __version__
from fencewatch.workitems.accounts import host_users
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row
from fencewatch.workitems.errors import FencewatchError, RightsExpired
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.models import Tenant as TenantRow
from fencewatch.workitems.queries.approval_requests import requests_to_decide
from fencewatch.workitems.queries.reading import in_parts
from fencewatch.workitems.queries.scope import Scope
from fencewatch.workitems.text.invisible import plain

CONTEXT_SECONDS = 30
STATEMENT_MILLISECONDS = 5_000
TENANTS_LISTED = 500  # the most that a filter shows
# Sets a context, and then reads with it.
_RIGHTS = """
SELECT ARRAY(SELECT m.tenant_digest FROM fencewatch.membership m WHERE m.user_id = %(person)s ORDER BY m.membership_id),
       ARRAY(SELECT m.role FROM fencewatch.membership m WHERE m.user_id = %(person)s ORDER BY m.membership_id),
       ARRAY(SELECT m.team FROM fencewatch.team_member m WHERE m.user_id = %(person)s ORDER BY m.team),
       fencewatch.rights_expired(), fencewatch.suspension()
  FROM set_config('fencewatch.context', %(context)s, true)
"""
_MENU = """
SELECT ARRAY(SELECT (SELECT t.label FROM fencewatch.tenant t WHERE t.tenant_digest = own.digest)
               FROM unnest(%(tenants)s::bytea[]) AS own (digest)),
       fencewatch.may_somewhere('read_audit')
"""


class TooSlow(FencewatchError):
    """The database stopped a slow query. Use more filters or a shorter time, then try again."""


class Busy(TooSlow):
    """All database connections are in use. Wait a few seconds, then try again."""


@dataclass(frozen=True, kw_only=True)
class Tenant:
    """A tenant as pages show it, without its id."""

    digest: bytes
    label: str
    short: str

    @property
    def full(self) -> str:
        """The digest for query strings."""
        return full(self.digest)


@dataclass(frozen=True, kw_only=True)
class Membership:
    """A role in one tenant, or in all tenants if `tenant_digest` is None."""

    tenant_digest: bytes | None
    role: str


@dataclass(frozen=True, kw_only=True)
class Menu:
    """What the frame of a page shows about a person."""

    roles: tuple[tuple[str, str], ...]  # each with the name of its tenant
    reads_audit: bool  # in at least one tenant


@dataclass(frozen=True, kw_only=True)
class Person:
    """A signed-in person and the tenants that this person may see."""

    user_id: int
    username: str = ""
    memberships: tuple[Membership, ...] = ()
    teams: tuple[str, ...] = ()  # of producers
    sees_all: bool = False
    since: float = 0.0  # by time.monotonic: when the context got its connection
    source: sources.Source | None = None  # only if the database has a replica
    suspension: str | None = None  # why the database of the context is suspended
    is_authenticated: bool = True

    @property
    def roles(self) -> frozenset[str]:
        """Every role held anywhere."""
        return frozenset(membership.role for membership in self.memberships)

    @functools.cached_property
    def menu(self) -> Menu:
        """It is read when the context opens; for a poll, only if something is drawn that needs it."""
        labels, reads_audit = fetch_row(
            _MENU, {"tenants": [one.tenant_digest for one in self.memberships]}, using=DASHBOARD
        )
        roles = (
            (one.role, _tenant(one.tenant_digest, label).label if one.tenant_digest else "all tenants")
            for one, label in zip(self.memberships, labels, strict=True)
        )
        return Menu(roles=tuple(roles), reads_audit=reads_audit)

    @functools.cached_property
    def tenants(self) -> tuple[Tenant, ...]:
        """The first tenants that this person sees, by name. Call it inside the person's context."""
        sql = f"SELECT i.tenant_digest, i.label FROM fencewatch.tenant i WHERE {self.scope.condition} ORDER BY 2, 1"  # noqa: S608
        return tuple(
            _tenant(*row) for row in fetch_all(f"{sql} LIMIT {TENANTS_LISTED}", self.scope.params, using=DASHBOARD)
        )

    @functools.cached_property
    def scope(self) -> Scope:
        """The tenants that queries for this person name."""
        if self.sees_all:
            return Scope(sees_all=True)
        return Scope(tenants=tuple(sorted({one.tenant_digest for one in self.memberships if one.tenant_digest})))

    def find_tenant(self, named: str) -> Tenant | None:
        """The tenant with this name or digest, also if filters do not show it. None: there is none, or several.

        Call this and `labels` inside the person's context.
        """
        is_cut = len(self.tenants) == TENANTS_LISTED
        seen = [_tenant(bytes(row.tenant_digest), row.label) for row in self._tenant_rows()] if is_cut else self.tenants
        found = [tenant for tenant in seen if named in (tenant.label, tenant.short, tenant.full)] or [
            tenant for tenant in seen if plain(named) in (plain(tenant.label), tenant.short, tenant.full)
        ]
        return found[0] if len(found) == 1 else None

    def labels(self, digests: Iterable[Buffer]) -> dict[bytes, str]:
        """The names of these tenants, also if filters do not show them. One that is erased is missing."""
        rows = self._tenant_rows().filter(tenant_digest__in={bytes(digest) for digest in digests})
        return {bytes(row.tenant_digest): str(row) for row in rows}

    def _tenant_rows(self) -> QuerySet[TenantRow]:
        return TenantRow.objects.for_all() if self.sees_all else TenantRow.objects.for_tenants(self.scope.tenants)

    @functools.cached_property
    def requests_to_decide(self) -> int | None:
        """How many requests this person may decide. None: that took too long. Outside the person's context, 0."""
        if not connections[DASHBOARD].in_atomic_block:
            return 0
        with in_parts() as parts:
            return parts.read("requests", requests_to_decide)


class PersonRequest(HttpRequest):
    """A request inside `operator_context`."""

    person: Person
    read_at: float  # by time.monotonic: nothing on its page was read earlier
    sources: dict[str, sources.Source]  # by database


def mint(
    *, key: bytes, user_id: int, sees_all: bool, tenants: Iterable[bytes], expires_at: int, backend_pid: int
) -> str:
    """A signed context: `1|user|all or some|tenant digests|expiry in epoch seconds|backend pid|hmac`."""
    digests = ",".join(sorted(tenant.hex() for tenant in tenants))
    body = f"1|{user_id}|{'all' if sees_all else 'some'}|{digests}|{expires_at}|{backend_pid}"
    return f"{body}|{hmac.new(key, body.encode(), hashlib.sha256).hexdigest()}"


@contextlib.contextmanager
def operator_context(
    user_id: int, *, username: str = "", writes: bool = False, is_poll: bool = False
) -> Iterator[Person]:
    """Open a transaction that sees what this person may see.

    By default, it only reads, from one snapshot. `writes` is for functions that change something. The context ends with
    the transaction, at the latest after 30 seconds. Do not nest it, and do not keep it open while a streaming response
    is sent.

    Raises: TooSlow if a statement takes more than 5 seconds; Busy if no connection is free; PeopleUnreadable;
    RightsExpired.
    """
    try:
        if writes and settings.PEOPLE_TABLE:
            host_users.refresh()  # all, because a decision of two also needs the account of the other person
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
            sources.tell_database(source, writes=writes)

            signed = functools.partial(
                mint,
                key=settings.CONTEXT_KEY or b"",  # the settings require one for pages
                user_id=user_id,
                expires_at=expires_at,
                backend_pid=backend_pid,
            )
            # first without tenants, to read the person's memberships; then with the tenants of these memberships
            own = {"context": signed(sees_all=False, tenants=()), "person": user_id}
            digests, roles, teams, are_expired, suspension = fetch_row(_RIGHTS, own, using=DASHBOARD)
            if are_expired:
                raise RightsExpired
            sees_all = None in digests
            context = signed(sees_all=sees_all, tenants=() if sees_all else set(digests))
            cursor.execute("SELECT FROM set_config('fencewatch.context', %s, true)", [context])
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
            )
            if not is_poll:
                _ = person.menu  # the page "not found" is drawn after the context has ended
            yield person
    except OperationalError as error:
        if isinstance(error.__cause__, QueryCanceled if writes else QueryCanceled | LockNotAvailable):
            raise TooSlow from error
        if isinstance(error.__cause__, PoolTimeout):
            raise Busy from error
        raise


def _tenant(digest: bytes, label: str) -> Tenant:
    short = show(digest, prefix="tn")
    return Tenant(digest=digest, label=label or short, short=short)


class OperatorView[**P](Protocol):
    """A view that gets `request.person`."""

    __name__: str

    def __call__(self, request: PersonRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponseBase: ...


def operator_view[**P](
    view: Callable[Concatenate[PersonRequest, P], HttpResponseBase],
) -> Callable[Concatenate[HttpRequest, P], HttpResponseBase]:
    """Run a view inside the context of the signed-in person. Other people are sent to the sign-in page.

    Only a POST may call functions that change something.

    Raises: TooSlow, which the middleware turns into a page; TypeError if the view streams. A streaming view must open
    `operator_context` in its generator, because that runs after this context has ended.
    """

    def answer(request: HttpRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponseBase:
        user = request.user
        if not user.is_authenticated or user.pk is None:
            return signed_out(request)
        writes, is_poll = request.method == "POST", is_htmx(request)
        with operator_context(user.pk, username=user.get_username(), writes=writes, is_poll=is_poll) as person:
            request.person, request.read_at = person, person.since  # type: ignore[attr-defined]
            response = view(request, *args, **kwargs)  # type: ignore[arg-type]
            if isinstance(response, StreamingHttpResponse):
                raise TypeError("open operator_context inside the generator of a streaming response")
            render = getattr(response, "render", None)
            return (
                render() if render is not None else response
            )  # render inside the context, because templates read the database

    @functools.wraps(view)
    def inner(request: HttpRequest, /, *args: P.args, **kwargs: P.kwargs) -> HttpResponseBase:
        return sources.reading(request, lambda: answer(request, *args, **kwargs))

    return inner
