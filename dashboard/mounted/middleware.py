"""The middleware that a mounted dashboard has in place of Django's, which would follow the host project's settings."""

from dataclasses import dataclass
from typing import Any

from django.contrib.auth.models import AnonymousUser
from django.contrib.messages import constants
from django.contrib.messages.middleware import MessageMiddleware
from django.contrib.messages.storage.session import SessionStorage
from django.core.exceptions import ImproperlyConfigured
from django.http import HttpRequest, HttpResponseBase, HttpResponsePermanentRedirect
from django.middleware.csrf import CsrfViewMiddleware
from django.urls import is_valid_path
from django.utils import timezone
from django.utils.http import escape_leading_slashes

from fencewatch.dashboard.middleware import Middleware
from fencewatch.dashboard.pages.reports.views import is_too_large, refuse_large
from fencewatch.dashboard.pages.status.errors import csrf_failure
from fencewatch.dashboard.people.sessions import ACTED_AT
from fencewatch.dashboard.routing.shards import SHARD_PATH
from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.features.accounts import host_users
from fencewatch.workitems.features.accounts.host_users import HostUser
from fencewatch.workitems.features.cluster import shards

_COPY = "SELECT id, username, password, is_active FROM fencewatch.auth_user WHERE host_table = %s AND host_id = %s"


@dataclass(frozen=True, kw_only=True)
class Account:
    """A host project's user, as `request.user` of the dashboard. `pk` is the id in fencewatch.auth_user."""

    pk: int
    username: str
    password: str  # the placeholder of `HostUser.copy`
    is_active = is_authenticated = True
    is_anonymous = False

    def get_username(self) -> str:
        return self.username


def account_of(user: HostUser) -> Account | None:
    """Return the account of a host project's user, or None if it is closed or the user never had a role.

    A visit creates no account, since every customer of the host can make one. Raises ImproperlyConfigured if
    Fencewatch reads another user under this key, as from another table or another copy of the database.
    """
    found = fetch_row(_COPY, [options.PEOPLE_TABLE, user.host_id], using="accounts")
    if found and found[1:] != user.copy:
        with shards.watched(shards.MAIN):
            if host_users.with_key(user.host_id) != user:
                raise ImproperlyConfigured(
                    f"the signed-in user differs from the one in {options.PEOPLE_TABLE}. FENCEWATCH_PEOPLE_TABLE and"
                    " FENCEWATCH_ACCOUNTS_DATABASE_URL must name this project's user table and database."
                )
        host_users.refresh(found[0])
        found = fetch_row(_COPY, [options.PEOPLE_TABLE, user.host_id], using="accounts")
    return Account(pk=found[0], username=found[1], password=found[2]) if found and found[3] else None


class HostUsers(Middleware):
    """Middleware that sets `request.user` from `request.host_user`, and notes the time of each POST."""

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        user = request.host_user  # type: ignore[attr-defined]
        request.user = (user and account_of(user)) or AnonymousUser()  # type: ignore[assignment]
        response = self.get_response(request)
        if request.method == "POST" and request.user.is_authenticated:
            request.session[ACTED_AT] = timezone.now().timestamp()
        return response


class AppendSlash(Middleware):
    """Middleware that redirects a URL which lacks only its final slash."""

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        path = in_shard[2] if (in_shard := SHARD_PATH.fullmatch(request.path_info)) else request.path_info
        if (
            not path.endswith("/")
            and not is_valid_path(path, request.urlconf)
            and is_valid_path(f"{path}/", request.urlconf)
        ):
            return HttpResponsePermanentRedirect(escape_leading_slashes(request.get_full_path(force_append_slash=True)))
        return self.get_response(request)


class Csrf(CsrfViewMiddleware):
    """Django's CSRF protection, with the dashboard's error page. It refuses an oversized upload before reading it."""

    def process_view(self, request: HttpRequest, *args: Any) -> Any:
        if request.method == "POST" and is_too_large(request):
            request._mark_post_parse_error()  # type: ignore[attr-defined]
            return refuse_large(request)
        return super().process_view(request, *args)

    def _reject(self, request: HttpRequest, reason: str) -> HttpResponseBase:
        return csrf_failure(request, reason)


class Messages(MessageMiddleware):
    """Django's messages, kept in the dashboard's part of the session."""

    def process_request(self, request: HttpRequest) -> None:
        request._messages = SessionStorage(request)  # type: ignore[attr-defined]
        request._messages.level = constants.INFO  # type: ignore[attr-defined]
