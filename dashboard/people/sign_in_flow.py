"""The one way to start a session, and the record of how and when its user last proved who they are.

Password, single sign-on, invitation and one-time link all end in `start`, so that none can skip the second factor.
"""

import datetime
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal
from urllib.parse import urlencode

from django.conf import settings
from django.contrib import messages
from django.contrib.auth import login
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import reverse
from django.utils import timezone
from django.utils.http import url_has_allowed_host_and_scheme
from django_htmx.http import HttpResponseClientRedirect
from django_htmx.middleware import HtmxDetails

from fencewatch.dashboard.people.sign_in import remember_browser
from fencewatch.dashboard.people.sign_in_limits import failures_until_now
from fencewatch.dashboard.routing.actions import page_of_form

type Method = Literal["password", "oidc", "invitation", "link", "host"]

PROOF = "fencewatch_proof"  # session key
RECENT = datetime.timedelta(minutes=10)  # for changes to an account
FAILED = (
    "There {tries} to sign in with your name since your last sign-in, the last on {at:%d %b at %H:%M} UTC."
    " If that was not you, tell an administrator."
)


@dataclass(frozen=True, kw_only=True)
class Proof:
    """The way in which a session's user last proved who they are, and the time in epoch seconds."""

    method: Method
    at: float


def start(
    request: HttpRequest,
    user: Any,
    *,
    method: Method,
    next_url: str = "",
    proved_at: float | None = None,
    session: Mapping[str, Any] | None = None,
) -> HttpResponse:
    """Sign in a user who has passed the first step, or send them to their second factor. Return the redirect.

    The user may not be signed in yet when this returns, so pass what their session must hold as `session` (JSON).
    `proved_at` is the time of the proof in epoch seconds, if that was not now. For the user who is already signed in,
    this renews the proof and keeps the session.
    """
    login(request, user, backend=settings.AUTHENTICATION_BACKENDS[0])
    request.session.update(dict(session or {}))
    note_proof(request, method=method, at=proved_at)
    if failed := failures_until_now(user_id=user.pk):
        tries = "was 1 failed attempt" if failed.tries == 1 else f"were {failed.tries:,} failed attempts"
        messages.warning(request, FAILED.format(tries=tries, at=failed.last_at))
    response = HttpResponseRedirect(local_url(request, next_url))
    remember_browser(response, username=user.get_username())
    return response


def note_proof(request: HttpRequest, *, method: Method, at: float | None = None) -> None:
    """Record in the session that its user has proved who they are, now or at an earlier time."""
    now = timezone.now().timestamp()
    request.session[PROOF] = {"method": method, "at": now if at is None else min(at, now)}


def proof_of(request: HttpRequest) -> Proof | None:
    """Return the session's latest proof. A token has none, and neither has a session that an older release began."""
    found = getattr(request, "session", {}).get(PROOF)
    return Proof(method=found["method"], at=found["at"]) if found else None


def is_recent(request: HttpRequest, within: datetime.timedelta = RECENT) -> bool:
    """Return whether the user has proved who they are within this time."""
    proof = proof_of(request)
    return proof is not None and timezone.now().timestamp() - proof.at <= within.total_seconds()


def require_recent(request: HttpRequest, within: datetime.timedelta = RECENT, *, back: str = "") -> HttpResponse | None:
    """Return None after a recent sign-in. Otherwise return a redirect to the page that confirms it and leads `back`.

    `back` defaults to the requested page, or for a POST to the page with the form. A POST is never repeated.
    """
    if is_recent(request, within):
        return None
    url = confirm_url(back or (page_of_form(request) if request.method == "POST" else request.get_full_path()))
    return HttpResponseClientRedirect(url) if HtmxDetails(request) else HttpResponseRedirect(url)


def confirm_url(back: str) -> str:
    """Return the URL of the page on which a signed-in user proves who they are again, and then returns to `back`."""
    return f"{reverse('confirm-sign-in')}?{urlencode({'next': back}, safe='/')}"


def local_url(request: HttpRequest, url: str) -> str:
    """Return `url` if it stays on this site, otherwise the overview's URL."""
    is_local = url_has_allowed_host_and_scheme(url, {request.get_host()}, require_https=request.is_secure())
    return url if is_local else reverse("overview")
