"""Renders pages: whole, as a live region, or as "not found"."""

import datetime
import time
import zlib
from typing import Any

from django.conf import settings
from django.http import HttpRequest, HttpResponse, HttpResponseNotModified, HttpResponseRedirect
from django.shortcuts import render
from django.template.loader import render_to_string
from django.utils.cache import patch_vary_headers

from fencewatch.dashboard.people.access import PersonRequest
from fencewatch.dashboard.people.signed_out import is_htmx
from fencewatch.dashboard.routing.actions import page_of_form
from fencewatch.dashboard.sharding.request_state import shard_state_of
from fencewatch.version import __version__
from fencewatch.workitems.alerting.notifications.descriptions import SUSPENDED
from fencewatch.workitems.alerting.notifications.health import HealthProblem
from fencewatch.workitems.db import shards
from fencewatch.workitems.onboarding.watch import status as mirror
from fencewatch.workitems.operations.actions import ActionResult


def page(request: HttpRequest, name: str, context: dict[str, Any], status: int = 200) -> HttpResponse:
    """A whole page from this template."""
    return render(request, f"dashboard/{name}.html", frame(request, name) | context, status=status)


def is_unchanged(request: PersonRequest, stamp: str) -> bool:
    """Whether a page asks for news and has this stamp already."""
    return is_htmx(request) and request.headers.get("If-None-Match") == _tag(request, stamp)


def not_modified(request: PersonRequest, stamp: str, *, at: datetime.datetime | None) -> HttpResponse:
    """304. It says when the data was found to be the same, so that the page can show that."""
    headers = {"Fencewatch-As-Of": at.isoformat(), "Fencewatch-Age": _age(request)} if at else {}
    return _as_live(request, HttpResponseNotModified(headers=headers), stamp)


def live(request: PersonRequest, name: str, context: dict[str, Any], *, stamp: str) -> HttpResponse:
    """A page, or only its live region if the page updates itself. 304 if nothing changed."""
    if is_unchanged(request, stamp):
        return not_modified(request, stamp, at=context.get("at"))
    context = frame(request, name) | context | {"tag": _tag(request, stamp), "polls": True, "age": _age(request)}
    template = f"dashboard/_{name}.html" if is_htmx(request) else f"dashboard/{name}.html"
    response = render(request, template, context)
    if is_htmx(request):  # the banner lies outside the region
        response.write(_banner(request) or '<div id="suspended" hx-swap-oob="outerMorph" hidden></div>')
    return _as_live(request, response, stamp)


def _suspensions(request: Any) -> dict[str, str]:
    """Why each suspended database is so, by its name. Nothing before the sign-in."""
    visit, person = shard_state_of(request), getattr(request, "person", None)
    own = {shards.shown_name(): person.suspension} if person and person.suspension else {}
    return (visit.suspensions if visit else {}) | own


def _banner(request: HttpRequest) -> str:
    troubles = {
        name: HealthProblem(kind=SUSPENDED, since=None, because=why) for name, why in _suspensions(request).items()
    }
    if not troubles:
        return ""
    return render_to_string("dashboard/_suspended.html", {"troubles": troubles, "is_update": is_htmx(request)})


def _tag(request: PersonRequest, stamp: str) -> str:
    """With the person's roles, which decide about the buttons, and with the databases that are missing or suspended."""
    visit, watch = shard_state_of(request), watch_status(request)
    more = (request.person.memberships, visit and visit.missing, watch and watch.stamp, _suspensions(request))
    return f'"{__version__}-{stamp}-{zlib.crc32(repr(more).encode()):x}"'


def _age(request: PersonRequest) -> str:
    """How many seconds ago the data of this answer was read, with the lag of replicas and the age of a mirror."""
    lag = max((source.lag for source in list(request.sources.values())), default=0)
    if watch := watch_status(request):
        lag += watch.age_seconds
    return f"{time.monotonic() - request.read_at + lag:.1f}"


def watch_status(request: Any) -> mirror.Status | None:
    """The state of the mirror, read once for a request. None outside `fencewatch watch`, and before the sign-in."""
    if not getattr(settings, "WATCHES", False) or not hasattr(request, "person"):
        return None
    if not hasattr(request, "watch"):
        request.watch = mirror.status()
    found: mirror.Status = request.watch
    return found


def _as_live(request: PersonRequest, response: HttpResponse, stamp: str) -> HttpResponse:
    response["ETag"] = _tag(request, stamp)
    response["Fencewatch-Version"] = __version__
    to_decide = _to_decide(request)
    response["Fencewatch-To-Decide"] = "?" if to_decide is None else str(to_decide)
    patch_vary_headers(response, ["HX-Request"])
    return response


def _to_decide(request: Any) -> int | None:
    """How many requests this person may decide, in all databases that answer. None: that is not known."""
    visit = shard_state_of(request)
    counts = list(visit.to_decide.values()) if visit and visit.to_decide else [request.person.requests_to_decide]
    is_unknown = None in counts or (visit and visit.missing and not any(counts))
    return None if is_unknown else sum(count or 0 for count in counts)


def missing(request: HttpRequest, exception: Exception | None = None) -> HttpResponse:
    """404, with the same body for hidden and for missing things."""
    return render(request, "dashboard/missing.html", frame(request, "missing") | {"own_address": ""}, status=404)


def frame(request: HttpRequest, here: str) -> dict[str, Any]:
    """What every page needs: the person, the version, the current page, and the address of the form's page."""
    return {
        "person": getattr(request, "person", None),
        "to_decide": lambda: _to_decide(request),
        "visit": shard_state_of(request),
        "watch": watch_status(request),
        "banner": _banner(request),
        "version": __version__,
        "here": here,
        "own_address": page_of_form(request) if request.method == "POST" else "",
    }


class SeeOther(HttpResponseRedirect):
    """A redirect after a form was sent, so that a reload does not send it again."""

    status_code = 303


def status_of(answer: ActionResult) -> int:
    """The HTTP status of an answer that changed nothing."""
    if answer.outcome == "refused":
        return {"not_permitted": 403, "token_reused": 409}.get(answer.because or "", 422)
    return {"changed": 409, "busy": 503}[answer.outcome]
