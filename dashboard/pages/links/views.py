"""The page behind a one-time link. Only a POST of its last form uses the link up.

The secret follows the `#` of the link, so no request line, Referer or `next` ever has it. static/link.js posts it, or
the visitor pastes the link.
"""

import datetime
from typing import Any

from django.conf import settings
from django.contrib import messages
from django.contrib.auth import get_backends
from django.contrib.auth.hashers import make_password
from django.http import HttpRequest, HttpResponse
from django.urls import reverse
from django.utils import timezone
from django.views.decorators.debug import sensitive_post_parameters, sensitive_variables
from django.views.decorators.http import require_http_methods

from fencewatch.dashboard.pages.common.rendering import SeeOther, page
from fencewatch.dashboard.pages.links.new_account import account_faults
from fencewatch.dashboard.people import links, sign_in_flow, sign_in_limits
from fencewatch.dashboard.people.links import Link
from fencewatch.dashboard.people.sessions import ENDS_AT
from fencewatch.dashboard.people.sign_in import client_ip
from fencewatch.dashboard.people.sign_in_flow import Method
from fencewatch.dashboard.people.sign_in_limits import Limit
from fencewatch.dashboard.people.signed_out import sign_in_url
from fencewatch.workitems.conf import options
from fencewatch.workitems.features.accounts import host_users
from fencewatch.workitems.features.accounts.links import REFUSALS, hash_of
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync

SHELL_SESSION_SECONDS = 60 * 60
SYNC_SECONDS = 3.0


@require_http_methods(["GET", "HEAD", "POST"])
@sensitive_post_parameters()
@sensitive_variables()
def link(request: HttpRequest) -> HttpResponse:
    """Take a link's secret, show what the link gives, and use it."""
    if request.method == "POST" and (refused := _over_limit(request)):
        return refused
    is_opened = "secret" in request.POST
    held = hash_of(request.POST["secret"]) if is_opened else links.held_by(request)
    if request.method != "POST" and (not held or "another" in request.GET):
        return _page(request, None)
    found = links.find(held)
    if found is None or not _is_offered(found):
        return _gone(request)
    if is_opened:
        return links.hold(request, SeeOther(reverse("link")), held)
    if request.method != "POST":
        return _page(request, found)
    if request.POST.get("link") != str(found.link_id):
        return _page(request, found, 409, fault="You opened another link in the meantime. This is the newer one.")
    return _use(request, found, held)


@sensitive_variables()
def _use(request: HttpRequest, found: Link, held: bytes) -> HttpResponse:
    is_accepted = found.kind == "invitation" and bool(_signed_in_as(request))
    account: dict[str, Any] = {}
    if not is_accepted and found.kind != "sign_in":
        if not links.has_passwords():
            return _page(request, found, 403, fault="Sign in first, and then accept.")
        name = found.label if found.user_id else request.POST.get("username", "").strip()
        password = request.POST.get("password", "")
        if faults := account_faults(name, password, request.POST.get("again", ""), is_new=not found.user_id):
            return _page(request, found, 422, faults=faults)
        account = {"password": make_password(password)} | ({} if found.user_id else {"username": name})
    with shards.watched(shards.MAIN):
        if is_accepted:  # a host project's user gets an account only now
            account = {"user_id": request.user.pk or host_users.upsert(request.host_user)}  # type: ignore[attr-defined]
        because, user_id = links.use(found, held, **account)
        user = None if user_id is None or is_accepted else get_backends()[0].get_user(user_id)
        if not because and (behind := metadata_sync.sync(role="accounts", seconds=SYNC_SECONDS)):
            messages.warning(request, metadata_sync.not_yet(behind))
    if because == "no_such_link" or not (because or is_accepted or user):
        return _gone(request)
    if because:
        return _page(request, found, 422, fault=REFUSALS[because])
    return links.hold(request, _go_on(request, found, user), b"")


def _go_on(request: HttpRequest, found: Link, user: Any) -> HttpResponse:
    """Sign the link's user in, if there is one, and lead to the first page."""
    first = reverse("people" if found.roles == ["administrator"] else "overview")
    if user is None:
        messages.success(request, "You have accepted the invitation.")
        return SeeOther(first)
    if found.kind == "sign_in":
        ends_at = timezone.now().timestamp() + SHELL_SESSION_SECONDS
        return sign_in_flow.start(request, user, method="link", session={ENDS_AT: ends_at})
    method: Method = "invitation" if found.kind == "invitation" else "password"
    return sign_in_flow.start(request, user, method=method, next_url=first)


def _signed_in_as(request: HttpRequest) -> str:
    """Return the visitor's user name, or "". A host project's user may have no account here yet."""
    host_user = getattr(request, "host_user", None)
    return str(host_user.name if host_user else request.user.get_username())


def _is_offered(found: Link) -> bool:
    return {"invitation": True, "password": links.has_passwords(), "sign_in": options.is_own_project()}[found.kind]


def _over_limit(request: HttpRequest) -> HttpResponse | None:
    limits = [Limit(subject=("link", client_ip(request)), tries=20, refill_every=datetime.timedelta(seconds=30))]
    if sign_in_limits.take(limits):
        return None
    seconds = max(1, sign_in_limits.wait(limits))
    response = _page(request, None, 429, fault=f"There were too many attempts. Open the link again in {seconds} s.")
    response["Retry-After"] = str(seconds)
    return response


def _gone(request: HttpRequest) -> HttpResponse:
    return links.hold(request, _page(request, None, 404, fault=REFUSALS["no_such_link"]), b"")


def _page(request: HttpRequest, found: Link | None, status: int = 200, **context: Any) -> HttpResponse:
    context |= {
        "link": found,
        "signed_in_as": _signed_in_as(request),
        "sign_in_url": sign_in_url(request, back=reverse("link" if found else "overview")),
        "has_passwords": links.has_passwords(),
        "has_single_sign_on": options.is_own_project() and bool(getattr(settings, "OIDC", None)),
        "username": request.POST.get("username", "")[:150],
    }
    return page(request, "links/link", context, status=status)
