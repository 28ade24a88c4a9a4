"""The views of the list of work, one item, the sign-in, errors and the health check."""

import functools
import sys
from typing import Any

from django.contrib import messages
from django.contrib.auth.forms import AuthenticationForm
from django.contrib.auth.views import LoginView, LogoutView
from django.db import DatabaseError, InterfaceError
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseBase
from django.shortcuts import redirect, render
from django.urls import reverse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.batches.create import verbs_for_many
from fencewatch.dashboard.pages.common.cache import shared
from fencewatch.dashboard.pages.common.database_errors import DOWN, FAULT_HEADER, UNKNOWN_FAULT, database_fault
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import is_unchanged, live, missing, not_modified, page
from fencewatch.dashboard.pages.reports.views import file_for, is_too_large, refuse_large
from fencewatch.dashboard.pages.work.filters import FIELDS, FilterBar, FilterForm, SignInForm, chips, with_cursor
from fencewatch.dashboard.pages.work.item_page import item_context
from fencewatch.dashboard.pages.work.table import WorkTable
from fencewatch.dashboard.people import high_water
from fencewatch.dashboard.people.access import STATEMENT_MILLISECONDS, PersonRequest, TooSlow, operator_view
from fencewatch.dashboard.people.sign_in import NotNow, remember_browser
from fencewatch.dashboard.people.sign_in_limits import failures_until_now
from fencewatch.dashboard.people.signed_out import is_htmx
from fencewatch.dashboard.sharding.fan_out import Parts, fans_out, state_here
from fencewatch.dashboard.sharding.request_state import shard_state_of
from fencewatch.dashboard.templatetags.digests import number
from fencewatch.version import __version__
from fencewatch.workitems.alerting.notifications.health import HealthProblem, common_problems
from fencewatch.workitems.db import shards
from fencewatch.workitems.identifiers import full
from fencewatch.workitems.queries import find as finding
from fencewatch.workitems.queries import merging, overview
from fencewatch.workitems.queries.causes import cause_of
from fencewatch.workitems.queries.reading import in_parts, run

RELOAD_SECONDS = 10  # after this time, a page without a database loads again by itself
ENDED = {
    "idle": "You were signed out after 15 minutes without a click. Sign in to continue.",
    "too-long": "You were signed out after 8 hours. Sign in to continue.",
    "left": "You are signed out.",
}
FAILED = (
    "There {tries} to sign in with your name since your last sign-in, the last on {at:%d %b at %H:%M} UTC."
    " If that was not you, tell an administrator."
)


def _read(request: PersonRequest) -> overview.Page | Exception | None:
    try:
        return shared(request, request.get_full_path(), lambda: _listed(request))
    except (overview.BadFilter, overview.BadCursor) as error:
        return error


@require_safe
@fans_out(_read)
@accepts_filters(*FIELDS, "cursor")
def work(request: PersonRequest, parts: Parts[overview.Page | Exception | None]) -> HttpResponse:
    """The list of work, with the filters in its address."""
    for name, part in parts.items():
        if isinstance(part, Exception):
            return page(request, "work", _filter_bar(request) | {"refused": part}, status=400)
        if part is None and (visit := shard_state_of(request)):
            visit.missing[name] = "slow"
    pages = [part for part in parts.values() if isinstance(part, overview.Page)]
    found = merging.pages(pages, request.GET.get("cursor") or None) if pages else None
    if found is None and is_htmx(request):
        raise TooSlow  # the page keeps its rows, and says that they are old
    if found is None:
        return page(request, "work", _filter_bar(request) | {"is_too_slow": True}, status=503)
    if is_unchanged(request, found.stamp):
        return not_modified(request, found.stamp, at=found.at)
    context = _filter_bar(request)
    form = context["form"]
    able = verbs_for_many(found.filters.wanted)
    context |= {
        "able": able,
        "chosen": [(name, value) for name in FIELDS for value in request.GET.getlist(name) if value],
        "page": found,
        "cause": cause_of(found.filters),
        "narrowed": next((one.label for one in request.person.tenants if one.digest == found.filters.tenant), ""),
        "at": found.at,
        "file_for": file_for(found.filters, form.job_types),
        "table": WorkTable(found.rows, at=found.at, many_tenants=form.many_tenants, can_pick=bool(able)),
        "onward": with_cursor(request.GET, found.next_cursor) if found.next_cursor else "",
        "backward": with_cursor(request.GET, found.previous_cursor) if found.previous_cursor else "",
    }
    return live(request, "work", context, stamp=found.stamp)


def _listed(request: PersonRequest) -> overview.Page | None:
    """The page of the list that the address names. None: it took too long."""
    filters, cursor = FilterForm(request.GET).filters(), request.GET.get("cursor") or None
    with in_parts(STATEMENT_MILLISECONDS) as parts:
        return parts.read("the items", lambda: overview.items(request.person.scope, filters, cursor))


def _filter_bar(request: PersonRequest) -> dict[str, Any]:
    bar = FilterBar(request.GET, person=request.person, job_types=overview.job_types())
    return {"form": bar, "chips": chips(request.GET), "filtered": any(request.GET.get(name) for name in FIELDS)}


@require_safe
@operator_view
def item(request: PersonRequest, digest: bytes) -> HttpResponse:
    """One item. A hidden item and a missing one get the same answer."""
    before = request.GET.get("before", "")
    if before and not (before.isascii() and before.isdecimal() and len(before) < 19):
        raise Http404
    read = functools.cache(
        lambda: overview.item(request.person.scope, digest, before_event=int(before) if before else None)
    )
    seen = shared(request, request.get_full_path(), read)
    if seen and seen.requests:  # they say what one person may decide
        seen = read()
    if seen is None:
        now = finding.current(request.person.scope, digest)
        return missing(request) if now is None else redirect("item", digest=full(now))
    if is_unchanged(request, seen.stamp):
        return not_modified(request, seen.stamp, at=seen.at)
    context = item_context(request, seen) | {"before": before}
    return live(request, "item", context, stamp=f"{seen.stamp}-partly" if context["left_out"] else seen.stamp)


class SignIn(LoginView):
    """The sign-in page."""

    template_name = "dashboard/sign_in.html"
    form_class = SignInForm
    redirect_authenticated_user = True

    def post(self, request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        """Check the password, or say how long to wait after too many tries."""
        try:
            return super().post(request, *args, **kwargs)
        except NotNow as error:
            form = SignInForm(initial={"username": request.POST.get("username", "")})
            context = self.get_context_data(form=form, not_now=error)
            return self.render_to_response(context, status=error.status, headers={"Retry-After": str(error.seconds)})

    def form_valid(self, form: AuthenticationForm) -> HttpResponse:
        """Sign in, and report failed tries since the last sign-in."""
        response = super().form_valid(form)
        user = form.get_user()
        remember_browser(response, username=user.get_username())
        failed = failures_until_now(user_id=user.pk)
        if failed:
            tries = "was 1 failed try" if failed.tries == 1 else f"were {number(failed.tries)} failed tries"
            messages.warning(self.request, FAILED.format(tries=tries, at=failed.last_at))
        return response

    def get_context_data(self, **kwargs: Any) -> dict[str, Any]:
        ended = ENDED.get(self.request.GET.get("ended", ""), "")
        return super().get_context_data(**kwargs) | {"version": __version__, "ended": ended}


class SignOut(LogoutView):
    """Ends the session. It needs a POST, so that no link or image can do it."""

    def get_default_redirect_url(self) -> str:
        return f"{reverse('sign-in')}?ended=left"


def broken(request: HttpRequest) -> HttpResponse:
    """The page for errors. It does not use the database, which may be the cause."""
    fault = database_fault(sys.exception())
    context = {"version": __version__, "posted": request.method == "POST", "fault": fault}
    response = render(None, "dashboard/broken.html", context, status=503 if fault else 500)
    if fault:
        response[FAULT_HEADER] = fault.title
        if fault.passes and request.method != "POST":
            response["Refresh"] = str(RELOAD_SECONDS)
    return response


@require_safe
def health(request: HttpRequest) -> HttpResponse:
    """The health check for monitors, without a sign-in. 503, with a line for each trouble, if something is wrong."""
    try:
        lines = _troubles(request)
    except (DatabaseError, InterfaceError) as error:
        lines = [(database_fault(error) or UNKNOWN_FAULT).title]
    body = "\n".join(lines or ["OK"]) + "\n"
    return HttpResponse(body, status=503 if lines else 200, content_type="text/plain; charset=utf-8")


def _troubles(request: HttpRequest) -> list[str]:
    visit = shard_state_of(request)
    if visit is None or visit.only:
        return _troubles_here()

    def ask() -> list[str]:
        state_here(visit)
        return _troubles_here()

    answers = shards.query_each(ask, seconds=STATEMENT_MILLISECONDS / 1000)
    found = [f"{name}: {line}" for name, lines in answers.found.items() for line in lines]
    return [f"{name}: {DOWN.title}" for name in answers.missing] + found


def _troubles_here() -> list[str]:
    high_water.compare()
    lines = [_line(trouble) for trouble in common_problems()]
    if shards.is_sharded() and run("SELECT fencewatch.rights_expired()", {})[0][0]:
        lines.append("All people are refused, since main has not confirmed their rights in time")
    return lines


def _line(trouble: HealthProblem) -> str:
    return f"{trouble.title}. {trouble.cause}" if trouble.cause else trouble.title


@require_safe
def alive(request: HttpRequest) -> HttpResponse:
    """For a proxy: this process answers. It asks no database, since another host would have the same ones."""
    return HttpResponse("OK\n", content_type="text/plain; charset=utf-8")


def unproven(request: HttpRequest, reason: str = "") -> HttpResponseBase:
    """403 for a form with an invalid CSRF token. The token may also be missing because a file is too large."""
    if is_too_large(request):
        return refuse_large(request)
    if is_htmx(request):
        return HttpResponse(
            "Nothing was done. This page is out of date. Reload it.\n", status=403, content_type="text/plain"
        )
    return render(request, "dashboard/unproven.html", {"version": __version__}, status=403)
