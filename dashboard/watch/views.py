"""Views that differ in `fencewatch watch`, and the middleware that blocks all actions there."""

from collections.abc import Mapping
from typing import Any
from urllib.parse import urlencode

from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.shortcuts import redirect
from django.urls import reverse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.middleware import Middleware
from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import live, mirror_status, page
from fencewatch.dashboard.pages.common.tables import SORT
from fencewatch.dashboard.pages.overview.signals import signals
from fencewatch.dashboard.pages.overview.tables import WatchedCausesTable
from fencewatch.dashboard.templating import render_to_string
from fencewatch.workitems.queries.common.cause_labels import NO_CODE
from fencewatch.workitems.queries.overview import overview
from fencewatch.workitems.queries.overview.causes import SHOWN
from fencewatch.workitems.queries.status.mirror import status

# An allow-list, so that a new route stays blocked until it is added here.
READ_ONLY_ROUTES = {"overview", "work", "item", "find", "inbox", "group", "sign-in", "sign-out", "health", "alive"}
READ_ONLY_ROUTES |= {"account"}  # it has only the time zone


@require_safe
@operator_view
@accepts_filters(SORT)
def overview_page(request: PersonRequest) -> HttpResponse:
    """Show the overview of the watched table, without the usual warnings about missing workers and keepers."""
    mirror, scope = mirror_status(request), request.person.scope
    assert mirror is not None
    seen = mirror.corrected(overview.overview(scope))
    context = {
        "mirror": mirror,
        "overview": seen,
        "at": seen.at,
        "scope": scope,
        "warnings": [render_to_string("dashboard/common/_left_out.html", {"left_out": seen.left_out})]
        * bool(seen.left_out),
        "is_partial": mirror.needs_a_look or seen.left_out,
        "request": request,
        "signals": signals(seen, None, {}),
        "table": WatchedCausesTable(seen.causes[:SHOWN], at=seen.at, has_due_times=mirror.has_due_times).sorted_for(
            request
        ),
        "more": len(seen.causes[SHOWN:]),
    }
    drawn = render_to_string("dashboard/overview/_figures.html", context)
    return live(request, "overview/overview", {"at": seen.at, "figures": drawn}, stamp=seen.stamp)


@require_safe
def group(request: HttpRequest) -> HttpResponse:
    """Redirect to the read-only list of quarantined items. This replaces the inbox's group page, which has actions."""
    name = "fault" if request.GET.get("fault") else "because"
    query = urlencode({"state": "quarantined", name: request.GET.get(name) or NO_CODE, "order": "oldest"})
    return redirect(f"{reverse('work')}?{query}")


@operator_view
def how_to_act(request: PersonRequest) -> HttpResponse:
    """Explain that the requested action or page needs an attached table."""
    is_refused = request.method not in ("GET", "HEAD")
    return page(request, "work/how_to_act", {"is_refused": is_refused}, status=403 if is_refused else 200)


@require_safe
def health(request: HttpRequest) -> HttpResponse:
    """Respond with 503 while the local copy of the watched table is stale or incomplete. It needs no sign-in."""
    found = status()
    text = "The data is old" if found.is_stale else "OK" if found.is_complete else "The first scan is under way"
    return HttpResponse(f"{text}\n", status=200 if text == "OK" else 503, content_type="text/plain; charset=utf-8")


class ReadOnlyRoutes(Middleware):
    """Middleware for `fencewatch watch` that replaces unsupported pages and all actions with `how_to_act`."""

    def process_view(
        self, request: HttpRequest, view: Any, args: Any, kwargs: Mapping[str, Any]
    ) -> HttpResponseBase | None:
        name = request.resolver_match and request.resolver_match.url_name
        if name in ("alarms", "unlisted") and request.method != "POST":
            return None
        return (
            None if name in READ_ONLY_ROUTES or (name == "act" and kwargs["verb"] == "reveal") else how_to_act(request)
        )
