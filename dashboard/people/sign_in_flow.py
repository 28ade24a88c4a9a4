"""The one way to start a session, and the record of how and when its user last proved who they are.

Password, single sign-on, invitation and one-time link all end in `start`, so that none can skip the second factor.
"""

import contextlib
import datetime
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Literal
from urllib.parse import urlencode

from django.conf import settings
from django.contrib import messages
from django.contrib.auth import HASH_SESSION_KEY, get_backends, login, logout
from django.db import transaction
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import reverse
from django.utils import timezone
from django.utils.crypto import constant_time_compare
from django.utils.http import url_has_allowed_host_and_scheme
from django_htmx.http import HttpResponseClientRedirect
from django_htmx.middleware import HtmxDetails

from fencewatch.dashboard.people import second_factor
from fencewatch.dashboard.people.sign_in import remember_browser
from fencewatch.dashboard.people.sign_in_limits import failures_until_now
from fencewatch.dashboard.routing.actions import page_of_form
from fencewatch.workitems.db.statements import execute

type Method = Literal["password", "oidc", "invitation", "link", "host"]

PROOF = "fencewatch_proof"  # session key
PENDING = "fencewatch_pending"  # session key: a sign-in that waits for a code
PENDING_TIME = datetime.timedelta(minutes=5)
RECENT = datetime.timedelta(minutes=10)  # for changes to an account
RECENT_FOR_FORM = 2 * RECENT  # for a form that takes time to fill in
FAILED = (
    "There {tries} to sign in with your name since your last sign-in, the last on {at:%d %b at %H:%M} UTC."
    " If that was not you, tell an administrator."
)


@dataclass(frozen=True, kw_only=True)
class Proof:
    """The way in which a session's user last proved who they are, and the time in epoch seconds."""

    method: Method
    at: float


@dataclass(frozen=True, kw_only=True)
class Pending:
    """A sign-in that has passed its first step, with the arguments of `start`."""

    user: Any
    method: Method
    next_url: str
    proved_at: float | None
    session: Mapping[str, Any]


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
    pending = Pending(
        user=user, method=method, next_url=local_url(request, next_url), proved_at=proved_at, session=session or {}
    )
    if second_factor.factor_of(user.pk) is None:
        return _sign_in(request, pending)
    if not _is_renewal(request, user):
        logout(request)  # a new session key, and nothing of another user
    waiting = {"user": user.pk, "password": user.get_session_auth_hash(), "session": dict(pending.session)}
    until = (timezone.now() + PENDING_TIME).timestamp()
    request.session[PENDING] = vars(pending) | waiting | {"until": until}
    return HttpResponseRedirect(reverse("sign-in-code"))


def pending_of(request: HttpRequest) -> Pending | None:
    """Return the sign-in that waits for a code. It ends after minutes, and when the password or account does."""
    stored = dict(request.session.get(PENDING) or {"until": 0})
    if stored.pop("until") < timezone.now().timestamp():
        return None
    user = get_backends()[0].get_user(stored["user"])
    if user is None or not constant_time_compare(stored.pop("password"), user.get_session_auth_hash()):
        return None
    stored["user"] = user
    return Pending(**stored)


def start_again(request: HttpRequest) -> HttpResponse:
    """Send a user whose sign-in no longer waits for a code back to its first step."""
    stored = request.session.pop(PENDING, None)
    if stored is None:
        return HttpResponseRedirect(reverse("overview" if request.user.is_authenticated else "sign-in"))
    messages.warning(request, "Your sign-in expired before you entered a code. Start again.")
    if request.user.is_authenticated:
        return HttpResponseRedirect(confirm_url(stored["next_url"]))
    return HttpResponseRedirect(f"{reverse('sign-in')}?{urlencode({'next': stored['next_url']}, safe='/')}")


def finish(request: HttpRequest, pending: Pending) -> HttpResponse:
    """Sign in a user whose code was accepted. Return the redirect."""
    return _sign_in(request, pending, has_code=True)


def _sign_in(request: HttpRequest, pending: Pending, *, has_code: bool = False) -> HttpResponse:
    user = pending.user
    request.session.pop(PENDING, None)
    if not _is_renewal(request, user):  # a renewal keeps the CSRF token, which forms in other tabs hold
        with _code_checked() if has_code else contextlib.nullcontext():
            login(request, user, backend=settings.AUTHENTICATION_BACKENDS[0])
    request.session.update(dict(pending.session))
    note_proof(request, method=pending.method, at=pending.proved_at)
    if failed := failures_until_now(user_id=user.pk):
        tries = "was 1 failed attempt" if failed.tries == 1 else f"were {failed.tries:,} failed attempts"
        messages.warning(request, FAILED.format(tries=tries, at=failed.last_at))
    response = HttpResponseRedirect(pending.next_url)
    remember_browser(response, username=user.get_username())
    return response


def _is_renewal(request: HttpRequest, user: Any) -> bool:
    is_same_password = constant_time_compare(request.session.get(HASH_SESSION_KEY, ""), user.get_session_auth_hash())
    return bool(request.user.pk == user.pk and is_same_password)


@contextlib.contextmanager
def _code_checked() -> Iterator[None]:
    """Let the database record the sign-in of a user with a second factor (`require_second_factor`)."""
    with transaction.atomic(using="accounts"):
        execute("SELECT set_config('fencewatch.second_factor', 'checked', true)", using="accounts")
        yield


def must_set_up(request: HttpRequest) -> bool:
    """Return whether the signed-in user lacks a required second factor. Single sign-on leaves that to the provider."""
    if not settings.SECOND_FACTOR_ROLES or request.user.pk is None:
        return False
    proof = proof_of(request)
    return not (proof and proof.method == "oidc") and second_factor.is_missing(request.user.pk)


def note_proof(request: HttpRequest, *, method: Method, at: float | None = None) -> None:
    """Record in the session that its user has proved who they are, now or at an earlier time."""
    now = timezone.now().timestamp()
    request.session[PROOF] = {"method": method, "at": now if at is None else min(at, now)}


def proof_of(request: HttpRequest) -> Proof | None:
    """Return the session's latest proof. A token has none, and neither has a session that an older release began."""
    found = getattr(request, "session", {}).get(PROOF)
    return Proof(method=found["method"], at=found["at"]) if found else None


def signed_in_at(request: HttpRequest) -> float | None:
    """Return the time of the latest proof in epoch seconds, for `operator_context`."""
    proof = proof_of(request)
    return proof.at if proof else None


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
