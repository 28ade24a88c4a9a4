"""One-time links: make, list, find and use them. They exist only on the shard `main` (features/accounts/links.sql).

A browser that has opened a link keeps the link's hash in a signed cookie, so that it survives a sign-in on the way.
"""

import datetime
from dataclasses import dataclass
from typing import Any, cast

from django.conf import settings
from django.http import HttpRequest, HttpResponse
from django.urls import reverse
from django.views.decorators.debug import sensitive_variables

from fencewatch.dashboard.people.access import operator_context
from fencewatch.dashboard.people.signed_calls import signed_call
from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.accounts.links import hash_of, new_secret
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.identifiers import show

NOBODY = 0  # the user id in the context of a visitor who is not signed in
COOKIE_SECONDS = 60 * 60
_COLUMNS = "link_id, kind, maker, user_id, label, roles, tenants, teams, ends_at, expires_at, works"


@dataclass(frozen=True, slots=True)
class Link:
    """A one-time link, without its secret."""

    link_id: int
    kind: str  # invitation, password, sign_in
    maker: str | None  # None: the shell, or an administrator whom the reader does not see
    user_id: int | None  # None: an invitation
    label: str  # whom it is for
    roles: list[str]
    tenants: list[str | None]  # as link_tenants returns them
    teams: list[str]
    ends_at: datetime.datetime | None
    expires_at: datetime.datetime
    works: bool

    @property
    def tenant_names(self) -> list[str]:
        """The display names of an invitation's tenants."""
        return [
            "all tenants" if one is None else show(bytes.fromhex(one), prefix="tn") if one.startswith("\n") else one
            for one in self.tenants
        ]


def has_passwords() -> bool:
    """Return whether users sign in with passwords that Fencewatch keeps."""
    return options.is_own_project() and not options.PEOPLE_TABLE and getattr(settings, "PASSWORDS", True)


@sensitive_variables()
def make(request: HttpRequest, **columns: Any) -> tuple[str | None, str]:
    """Make a link as the signed-in administrator. Return the refusal code and "", or None and the link's URL."""
    secret = new_secret()
    (because,) = signed_call(
        "make_link", columns | {"secret_hash": hash_of(secret)}, user_id=cast(int, request.user.pk)
    )
    return because, "" if because else f"{request.build_absolute_uri(reverse('link'))}#{secret}"


def open_links() -> list[Link]:
    """Return the unexpired links that the signed-in user administers, newest first."""
    return [Link(*row) for row in fetch_all(f"SELECT {_COLUMNS} FROM fencewatch.open_links()", using=DASHBOARD)]  # noqa: S608


def find(secret_hash: bytes) -> Link | None:
    """Return the link with this hash if it works. Call it outside any `operator_context`."""
    sql = f"SELECT {_COLUMNS} FROM fencewatch.link_with(%s)"  # noqa: S608
    with shards.on_shard(shards.MAIN), operator_context(NOBODY, is_poll=True):
        return next((Link(*row) for row in fetch_all(sql, [secret_hash], using=DASHBOARD)), None)


@sensitive_variables()
def use(link: Link, secret_hash: bytes, *, user_id: int = NOBODY, **account: str) -> tuple[str | None, int | None]:
    """Use a link up. Return the refusal code, or None and its account's id. Call it on `main`, then sync.

    `account` has the `password` hash and, for a new account, the `username`. Otherwise `user_id` accepts an invitation.
    """
    with operator_context(user_id, writes=True, is_poll=True):
        given = account | {"link_id": link.link_id, "secret_hash": secret_hash}
        because, person = signed_call("use_link", given, user_id=user_id)
    return because, person


def held_by(request: HttpRequest) -> bytes:
    """Return the hash of the link that this browser has opened, or b""."""
    return bytes.fromhex(request.get_signed_cookie(_cookie(request), default="", max_age=COOKIE_SECONDS) or "")


def invitation_of(request: HttpRequest) -> int | None:
    """Return the id of the invitation that this browser has opened, if it still works."""
    link = find(held) if (held := held_by(request)) else None
    return link.link_id if link and link.kind == "invitation" else None


def hold(request: HttpRequest, response: HttpResponse, secret_hash: bytes) -> HttpResponse:
    """Make the browser keep this link, or forget its link if the hash is empty. Return the response."""
    if secret_hash:
        response.set_signed_cookie(
            _cookie(request),
            secret_hash.hex(),
            max_age=COOKIE_SECONDS,
            secure=request.is_secure(),
            httponly=True,
            samesite="Lax",
        )
    else:
        response.delete_cookie(_cookie(request), samesite="Lax")
    return response


def _cookie(request: HttpRequest) -> str:
    # Error reports hide cookies that have "token" in their name.
    return f"{'__Host-' if request.is_secure() else ''}fencewatch_link_token"
