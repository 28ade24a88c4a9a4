"""The views of single sign-on: sign in, confirm a sign-in, link an account, and the provider's callback to all three.

Browsers apply `form-action 'self'` to the redirects after a form, so no form here redirects to the provider. Signing in
is a plain link, and the form that links an account gets a page that moves on by a Refresh header.
"""

import functools
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import structlog
from django.conf import settings
from django.contrib import messages
from django.contrib.auth import get_user_model, update_session_auth_hash
from django.db import OperationalError
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import reverse
from django.utils import timezone
from django.views.decorators.debug import sensitive_variables
from django.views.decorators.http import require_GET
from django_htmx.http import HttpResponseClientRedirect
from django_htmx.middleware import HtmxDetails

from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.pages.sign_in.oidc_faults import FAULTS, GROUPS
from fencewatch.dashboard.people import identities, links, oidc_client, sign_in_flow, sign_in_limits
from fencewatch.dashboard.people.oidc_client import Claims, Refused
from fencewatch.dashboard.people.sessions import SEEN_AT, SIGNED_IN_AT
from fencewatch.dashboard.people.sign_in import client_ip
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync

log = structlog.get_logger(__name__)

SYNC_SECONDS = 3.0

type View = Callable[[HttpRequest], HttpResponse]


def _oidc_view(view: View) -> View:
    """Answer 404 without single sign-on, and explain a refusal on a page."""

    @functools.wraps(view)
    def inner(request: HttpRequest) -> HttpResponse:
        if settings.OIDC is None:
            raise Http404
        if request.method == "GET" and HtmxDetails(request):  # a script cannot follow a redirect to the provider
            return HttpResponseClientRedirect(request.get_full_path())
        try:
            return view(request)
        except Refused as refusal:
            log.warning("single sign-on refused", because=refusal.code, detail=refusal.detail)
            fault = FAULTS[refusal.code]
            context = {"fault": fault, "groups_note": _groups_note(refusal.detail)}
            return page(request, "sign_in/single_sign_on", context, status=fault.status)

    return inner


@require_GET
@_oidc_view
def start(request: HttpRequest) -> HttpResponse:
    """Send a visitor to the provider."""
    back = sign_in_flow.local_url(request, request.GET.get("next", ""))
    if request.user.is_authenticated:
        return HttpResponseRedirect(back)
    return HttpResponseRedirect(_begin(request, "sign-in", back=back))


@require_GET
@_oidc_view
def confirm(request: HttpRequest) -> HttpResponse:
    """Send a signed-in user to the provider, to prove again who they are."""
    back = sign_in_flow.local_url(request, request.GET.get("next", ""))
    return HttpResponseRedirect(_begin(request, "confirm", back=back))


@_oidc_view
def link(request: HttpRequest) -> HttpResponse:
    """Begin to link the user's account to their identity, after a recent sign-in."""
    if redirect := sign_in_flow.require_recent(request, back=reverse("account")):
        return redirect
    url = _begin(request, "link", back=reverse("account"))
    response = page(request, "sign_in/single_sign_on", {"provider_url": url})
    response["Refresh"] = f"0; url={url}"
    return response


def _begin(request: HttpRequest, purpose: str, *, back: str) -> str:
    # Each attempt stores a session and calls the provider.
    limit = sign_in_limits.Limit(subject=("oidc", client_ip(request)), tries=120, refill_every=timedelta(seconds=1))
    if not sign_in_limits.take([limit]):
        raise Refused("too_many")
    attempt = {"purpose": purpose, "back": back, "user_id": request.user.pk, "at": timezone.now().timestamp()}
    address = request.build_absolute_uri(reverse("oidc-callback"))
    return oidc_client.begin(request, callback=address, attempt=attempt, is_fresh=purpose != "sign-in")


@require_GET
def callback(request: HttpRequest) -> HttpResponse:
    """Take the provider's answer. Its URL holds the code, so no request that follows may name it as referrer."""
    response = _callback(request)
    response["Referrer-Policy"] = "no-referrer"
    return response


@_oidc_view
@sensitive_variables()
def _callback(request: HttpRequest) -> HttpResponse:
    attempt = oidc_client.attempt_of(request)
    purpose, user_id = attempt["purpose"], request.user.pk
    if purpose == "sign-in" and user_id is not None:  # another tab was faster
        return HttpResponseRedirect(attempt["back"])
    if attempt["user_id"] != user_id or (purpose == "link" and not sign_in_flow.is_recent(request)):
        raise Refused("state")
    claims = oidc_client.finish(request)
    if purpose == "confirm":
        own = identities.identity_of(attempt["user_id"])
        if own is None or (own.issuer, own.subject) != (claims.issuer, claims.subject):
            raise Refused("other_person")
    # Authlib does not compare auth_time, and a provider may ignore the request to authenticate again.
    if purpose != "sign-in" and (claims.auth_time or 0) < attempt["at"] - oidc_client.LEEWAY_SECONDS:
        raise Refused("not_fresh")

    now = timezone.now().timestamp()
    user = _record(request, claims, link_to=user_id if purpose == "link" else None)
    if purpose == "link":
        request.user = user
        update_session_auth_hash(request, user)  # its password is gone, which ends all other sessions
        messages.success(request, "Your account is linked. From now on you sign in with single sign-on.")
    response = sign_in_flow.start(
        request,
        user,
        method="oidc",
        next_url=attempt["back"],
        proved_at=claims.auth_time or 0,  # a silent redirect is no recent sign-in
        # The session's hours count from the provider's word, also if a second factor follows.
        session={SIGNED_IN_AT: now, SEEN_AT: now} if purpose == "sign-in" else None,
    )
    if claims.groups_fault:
        log.info("single sign-on without groups", because=claims.groups_fault, user_id=user.pk)
        if claims.groups_fault not in ("missing", "userinfo"):  # normal for a user without groups
            messages.warning(request, _groups_note(claims.groups_fault))
    return response


def _record(request: HttpRequest, claims: Claims, *, link_to: int | None) -> Any:
    """Record the sign-in on main, sync the other shards, and return the user. Raises Refused."""
    if shards.is_sharded() and metadata_sync.survey(role="accounts", seconds=SYNC_SECONDS, among=[shards.MAIN])[1]:
        raise Refused("main_away")
    try:
        invitation = links.invitation_of(request)
        with shards.watched(shards.MAIN):
            user_id, fault = identities.record_sign_in(
                issuer=claims.issuer,
                subject=claims.subject,
                groups=claims.groups,
                name=claims.name,
                email=claims.email,
                email_verified=claims.email_verified,
                hours=oidc_client.provider().hours,
                invitation=invitation,
                link_to=link_to,
            )
            user = None if fault or user_id is None else get_user_model().objects.get(pk=user_id)
    except OperationalError as error:
        raise Refused("main_away", type(error.__cause__).__name__) from None
    behind = metadata_sync.sync(
        role="accounts", seconds=SYNC_SECONDS
    )  # also after a refusal, which may have removed rights
    if fault:
        raise Refused(fault, claims.groups_fault if fault == "no_role" else "")
    if behind:
        messages.warning(request, metadata_sync.not_yet(behind))
    return user


def _groups_note(fault: str) -> str:
    return GROUPS.get(fault, "").format(claim=oidc_client.provider().groups_claim)
