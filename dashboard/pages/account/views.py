"""The account page, and the forms for personal tokens. sign_in_views.py has those for the password and sessions."""

import datetime
import functools
from collections.abc import Callable
from dataclasses import replace
from typing import Any, cast
from uuid import uuid4

from django.conf import settings
from django.contrib import messages
from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.urls import reverse
from django.views.decorators.debug import sensitive_variables
from django.views.decorators.http import require_http_methods

from fencewatch.dashboard.pages.account import time_zone
from fencewatch.dashboard.pages.account.forms import DAYS, TokenForm, faults_of
from fencewatch.dashboard.pages.account.tables import SessionsTable, TokensTable
from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view, request_context
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import SeeOther, page
from fencewatch.dashboard.people import identities, sign_in_flow, tokens, user_sessions
from fencewatch.dashboard.people.sessions import in_each_shard
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.services.fan_out import shard_state_of
from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.queries.common.reading import database_clock

SYNC_SECONDS = 3.0
ENDED_SHOWN = datetime.timedelta(days=30)  # an ended token is listed until this long after its expiry
MAIN_IS_AWAY = "Nothing was changed: the database main, which holds the accounts, does not answer. Try again later."
ALREADY_MADE = "This form has already created a token, which is not shown again. If you did not copy it, revoke it."
_RIGHTS = "SELECT * FROM fencewatch.own_rights() ORDER BY is_team, name, label NULLS FIRST"


def account_form(view: Callable[[PersonRequest], HttpResponseBase]) -> Callable[[HttpRequest], HttpResponseBase]:
    """Decorate the view of a form of the account page: it takes only a POST, and runs outside a context."""

    @post_only
    @functools.wraps(view)
    def inner(request: HttpRequest) -> HttpResponseBase:
        return view(cast(PersonRequest, request))

    return inner


def on_main(view: Callable[[PersonRequest], HttpResponseBase]) -> Callable[[PersonRequest], HttpResponseBase]:
    """Decorate an `account_form` that writes to the shard `main`. Sync the other shards afterwards."""

    @functools.wraps(view)
    def inner(request: PersonRequest) -> HttpResponseBase:
        sharding = shard_state_of(request)
        if sharding is None:
            return view(request)
        if shards.MAIN not in sharding.states:
            return account_page(request, {"fault": MAIN_IS_AWAY}, status=503)
        with shards.watched(shards.MAIN):
            response = view(request)
            if faults := metadata_sync.sync(role="accounts", seconds=SYNC_SECONDS):
                messages.warning(request, metadata_sync.not_yet(faults))
        return response

    return inner


def done(request: HttpRequest, message: str) -> HttpResponse:
    """Return to the account page with a message of success."""
    messages.success(request, message)
    return SeeOther(reverse("account"))


@require_http_methods(["GET", "HEAD", "POST"])
def account(request: HttpRequest) -> HttpResponseBase:
    """Show the user's roles, time zone, password, sessions and tokens. A POST sets the time zone."""
    if request.method != "POST":
        return _shown(request)
    return time_zone.choose(request) or account_page(cast(PersonRequest, request), time_zone.refusal(request), 422)


@operator_view
@accepts_filters()
def _shown(request: PersonRequest) -> HttpResponse:
    return page(request, "account/account", _sections(request))


def account_page(request: PersonRequest, context: dict[str, Any], status: int = 200) -> HttpResponse:
    """Render the account page in answer to a form. Call it outside a context."""
    with request_context(request):
        return page(request, "account/account", _sections(request) | context, status=status)


def _sections(request: PersonRequest) -> dict[str, Any]:
    at = database_clock()
    context = {"at": at, **time_zone.section()}
    if not abilities().remember:  # the one account lasts only as long as the command
        return context
    context |= _rights() | _tokens(request, at)
    if options.is_own_project():
        sessions = user_sessions.sessions_of(request)
        context |= {"sessions": SessionsTable(sessions), **identities.account_section(request.person.user_id)}
    return context | {"password_elsewhere": password_elsewhere(request)}


def password_elsewhere(request: HttpRequest) -> str:
    """Return where the user's password is managed, as a sentence, or "" if the user can change it here."""
    if not options.is_own_project() or options.PEOPLE_TABLE:
        return "You sign in with the account of your own project. Change its password there."
    if not getattr(settings, "PASSWORDS", True) or not request.user.has_usable_password():  # type: ignore[union-attr]
        return "You do not sign in with a password here. If you use single sign-on, change it at your provider."
    return ""


def _rights() -> dict[str, Any]:
    rights = [
        {
            "is_team": is_team,
            "name": name,
            "tenant": label or (show(digest, prefix="tn") if digest else "all tenants"),
            "ends_at": ends_at,
            "group": group,
        }
        for is_team, name, digest, label, ends_at, group in fetch_all(_RIGHTS, using=DASHBOARD)
    ]
    return {"roles": [one for one in rights if not one["is_team"]], "teams": [one for one in rights if one["is_team"]]}


def _tokens(request: PersonRequest, at: datetime.datetime) -> dict[str, Any]:
    person = request.person
    own = tokens.tokens_of(user_id=person.user_id)
    if shards.is_sharded():  # each shard notes the uses that it has checked
        copies = [one for found in in_each_shard(lambda: tokens.tokens_of(user_id=person.user_id)) for one in found]
        used = dict(sorted((one.token_id, one.used_at) for one in copies if one.used_at))
        own = [replace(one, used_at=used.get(one.token_id)) for one in own]
    labels = person.labels(digest for one in own for digest in one.tenants or ())
    rows = [
        {"token": one, "tenants": [labels.get(digest) or show(digest, prefix="tn") for digest in one.tenants or ()]}
        for one in own
        if one.expires_at > at - ENDED_SHOWN
    ]
    longest = tokens.longest_days(person.user_id)
    valid, ended = ([row for row in rows if (row["token"].status == "good") is wanted] for wanted in (True, False))  # type: ignore[attr-defined]
    return {
        "tokens": TokensTable(valid, exclude=["ended"]) if valid else None,
        "ended_tokens": TokensTable(ended, exclude=["ends", "revoke"]) if ended else None,
        "most_tokens": tokens.MOST_TOKENS,
        "token_days": sorted({min(days, longest) for days in DAYS}),
        "token_form": {"scope": "read", "days": str(min(30, longest))},
        "form_id": uuid4(),
        "is_recent": sign_in_flow.is_recent(request),
    }


@account_form
@on_main
@sensitive_variables("secret")
def add_token(request: PersonRequest) -> HttpResponse:
    """Create a token, and show it in this response only."""
    if redirect := sign_in_flow.require_recent(request, back=f"{reverse('account')}#tokens"):
        return redirect
    with request_context(request) as person:
        form = TokenForm(request.POST, tenants=person.tenants)
    fault = faults_of(form)
    if not fault:
        given = form.cleaned_data
        try:
            secret = tokens.make(
                user=request.user,
                label=given["label"],
                days=given["days"],
                scope=given["scope"],
                tenants=given["tenant"] or None,
                form_id=given["form_id"],
            )
        except tokens.AlreadyMade:
            return account_page(request, {"fault": ALREADY_MADE}, status=409)
        except ValueError as error:
            fault = f"No token was created: {error}"
        else:
            return account_page(request, {"new_token": secret, "new_label": given["label"]})
    typed = request.POST.dict() | {"tenants": request.POST.getlist("tenant")}
    return account_page(request, {"fault": fault, "open": "token", "token_form": typed}, status=422)


@account_form
@on_main
def revoke_token(request: PersonRequest) -> HttpResponse:
    """Revoke one of the user's tokens."""
    number = request.POST.get("token_id", "")
    is_number = number.isascii() and number.isdigit() and len(number) < 19
    if is_number and tokens.revoke(user_id=cast(int, request.user.pk), token_id=int(number)):
        return done(request, "The token is revoked.")
    return account_page(request, {"fault": "You have no such token, or it is already revoked."}, status=404)
