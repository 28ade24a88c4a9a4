"""Response helpers: full pages, live regions (the parts that htmx polls), redirects and 404s."""

import datetime
import time
import zlib
from typing import Any

from django.http import HttpRequest, HttpResponse, HttpResponseNotModified, HttpResponseRedirect
from django.urls import reverse
from django.utils.timezone import get_current_timezone_name
from django_htmx.http import HttpResponseClientRefresh

from fencewatch.dashboard.pages.common.context import PersonRequest
from fencewatch.dashboard.people.signed_out import is_poll
from fencewatch.dashboard.routing.access import Access
from fencewatch.dashboard.routing.actions import page_of_form
from fencewatch.dashboard.services.caller import NotAdmitted
from fencewatch.dashboard.services.fan_out import shard_state_of
from fencewatch.dashboard.templatetags.durations import exact
from fencewatch.dashboard.templating import render, render_to_string
from fencewatch.version import __version__
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.current_database import shown_name
from fencewatch.workitems.features.alerting.notifications.descriptions import SUSPENDED
from fencewatch.workitems.features.alerting.notifications.health import HealthProblem
from fencewatch.workitems.queries.approvals.approval_requests import requests_to_decide_at_end
from fencewatch.workitems.queries.status import mirror
from fencewatch.workitems.queries.status.unseen import NOTHING, Unseen
from fencewatch.workitems.states import LEGACY


def page(request: HttpRequest, name: str, context: dict[str, Any], status: int = 200) -> HttpResponse:
    """Render the template `dashboard/<name>.html` as a full page. `name` includes its folder, as in `work/item`."""
    return render(request, f"dashboard/{name}.html", frame(request, name) | context, status=status)


def is_unchanged(request: PersonRequest, stamp: str) -> bool:
    """Return whether the request is an automatic refresh whose ETag matches `stamp`, the version of the page's data."""
    return is_poll(request) and request.headers.get("If-None-Match") == _tag(request, stamp)


def not_modified(request: PersonRequest, stamp: str, *, at: datetime.datetime | None) -> HttpResponse:
    """Return a 304 response with headers that let the page update its "as of" time. No query may follow."""
    headers = {}
    if at:
        headers = {"Fencewatch-As-Of": at.isoformat(), "Fencewatch-Time": exact(at), "Fencewatch-Age": _age(request)}
    return _as_live(request, HttpResponseNotModified(headers=headers), stamp, is_last=request.method != "POST")


def live(request: PersonRequest, name: str, context: dict[str, Any], *, stamp: str) -> HttpResponse:
    """Render a page that refreshes itself by polling. `stamp` is the version of its data, for the ETag.

    A normal request gets the whole page. A poll gets only the refreshing part, or 304 if nothing has changed.
    """
    if is_unchanged(request, stamp):
        return not_modified(request, stamp, at=context.get("at"))
    context = frame(request, name) | context | {"tag": _tag(request, stamp), "polls": True, "age": _age(request)}
    template = name.replace("/", "/_") if is_poll(request) else name
    response = render(request, f"dashboard/{template}.html", context)
    if is_poll(request):  # the banners lie outside the region
        response.write(_banner(request) or '<div id="suspended" hx-swap-oob="outerMorph" hidden></div>')
        if context["mirror"]:
            response.write(render_to_string("dashboard/common/_mirror.html", context | {"is_update": True}, request))
    return _as_live(request, response, stamp)


def _suspensions(request: Any) -> dict[str, str]:
    """Return the reason for each shard's suspension (as after a restore), by shard name. It is empty before sign-in."""
    sharding, person = shard_state_of(request), getattr(request, "person", None)
    own = {shown_name(): person.suspension} if person and person.suspension else {}
    return (sharding.suspensions if sharding else {}) | own


def _banner(request: HttpRequest) -> str:
    problems = {
        name: HealthProblem(kind=SUSPENDED, since=None, because=why) for name, why in _suspensions(request).items()
    }
    if not problems:
        return ""
    return render_to_string("dashboard/common/_suspended.html", {"problems": problems, "is_update": is_poll(request)})


def _tag(request: PersonRequest, stamp: str) -> str:
    """Build a page's ETag from its data version `stamp`, the user's roles and zone, and the status in its banners."""
    # The roles matter because they decide which buttons the page shows.
    sharding, copy = shard_state_of(request), mirror_status(request)
    more = (request.person.memberships, sharding and sharding.missing, copy and copy.stamp, _suspensions(request))
    return f'"{__version__}-{stamp}-{zlib.crc32(repr((more, get_current_timezone_name())).encode()):x}"'


def _age(request: PersonRequest) -> str:
    """Return the age of the page's data in seconds, including the lag of a replica or of a mirror."""
    lag = max((source.lag for source in list(request.sources.values())), default=0)
    if copy := mirror_status(request):
        lag += copy.age_seconds
    return f"{time.monotonic() - request.read_at + lag:.1f}"


def mirror_status(request: Any) -> mirror.Status | None:
    """Return the mirror's status, which is read once for a request. None without a mirror, or before sign-in."""
    if not is_mirror() or not hasattr(request, "person"):
        return None
    if not hasattr(request, "mirror"):
        request.mirror = mirror.status()
    found: mirror.Status = request.mirror
    return found


def unseen_part(request: Any) -> Unseen:
    """Return what an attached table's profile cannot see of its queue."""
    return status.unseen if (status := mirror_status(request)) else NOTHING


def absent_type(request: Any) -> str:
    """Return the name of the job type for untyped rows if the attached table can have none, and otherwise ""."""
    return LEGACY if (status := mirror_status(request)) and status.lacks_untyped_jobs else ""


def _as_live(request: PersonRequest, response: HttpResponse, stamp: str, *, is_last: bool = False) -> HttpResponse:
    response["ETag"] = _tag(request, stamp)
    response["Fencewatch-Version"] = __version__
    to_decide = _to_decide(request, is_last=is_last)
    response["Fencewatch-To-Decide"] = "?" if to_decide is None else str(to_decide)
    return response


def _to_decide(request: Any, *, is_last: bool = False) -> int | None:
    """Count the approval requests that the user may decide, on all reachable shards. None means an unknown count."""
    sharding = shard_state_of(request)
    if sharding and sharding.to_decide:
        counts = list(sharding.to_decide.values())
    else:
        counts = [requests_to_decide_at_end() if is_last else request.person.requests_to_decide]
    is_unknown = None in counts or (sharding and sharding.missing and not any(counts))
    return None if is_unknown else sum(count or 0 for count in counts)


def missing(request: HttpRequest, exception: Exception | None = None) -> HttpResponse:
    """Render the 404 page, which is identical for hidden and nonexistent objects."""
    return render(request, "dashboard/common/missing.html", frame(request, "missing") | {"own_address": ""}, status=404)


def forbidden(request: HttpRequest, exception: Exception | None = None) -> HttpResponse:
    """Respond with 403 and the role that the page needs. An administrator's start page is the list of users."""
    if not isinstance(exception, NotAdmitted):
        return HttpResponse("This is not permitted.\n", "text/plain; charset=utf-8", status=403)
    if is_poll(request):  # the role was removed while the page was open
        refresh = HttpResponseClientRefresh()
        refresh.status_code = 403
        return refresh
    if exception.person.menu.administers and request.path_info == "/":
        return HttpResponseRedirect(reverse("people"))
    request.person = exception.person  # type: ignore[attr-defined]
    lacks_role = exception.needs is Access.STAFF or not exception.person.has_role
    return page(request, "common/no_role" if lacks_role else "people/people_refused", {"own_address": ""}, status=403)


def frame(request: HttpRequest, name: str) -> dict[str, Any]:
    """Return the context that the base template, frame.html, needs. It tells a user without a role nothing of work."""
    person = getattr(request, "person", None)
    context = {
        "person": person,
        "version": __version__,
        "here": name.rpartition("/")[2],
        "own_address": page_of_form(request) if request.method == "POST" else "",
    }
    if person and not person.has_role:
        return context
    return context | {
        "to_decide": lambda: _to_decide(request),
        "sharding": shard_state_of(request),
        "mirror": mirror_status(request),
        "banner": _banner(request),
    }


class SeeOther(HttpResponseRedirect):
    """A 303 redirect after a POST, so that reloading does not resubmit the form."""

    status_code = 303
