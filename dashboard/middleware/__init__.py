"""The dashboard's middleware for session timeouts, cache headers and error pages. Submodules route to databases.

Order in MIDDLEWARE matters: NoStore follows the static files, SessionLimits follows authentication, and the others are
innermost.
"""

from collections.abc import Callable

from django.contrib.auth import logout
from django.http import HttpRequest, HttpResponse, HttpResponseBase, HttpResponseNotAllowed
from django.utils import timezone
from django.utils.cache import patch_vary_headers

from fencewatch.dashboard.pages.common.slow_page import too_slow
from fencewatch.dashboard.people.access import TooSlow
from fencewatch.dashboard.people.sessions import ACTED_AT, SEEN_AT, SIGNED_IN_AT
from fencewatch.dashboard.people.signed_out import is_poll
from fencewatch.dashboard.people.user_sessions import note_client, why_ended
from fencewatch.dashboard.templating import render_to_string
from fencewatch.version import __version__

TOUCH_SECONDS = 30  # limits session writes, so the idle timeout can come this much too early


class Middleware:
    """A base class for middleware. It passes each request on unchanged."""

    def __init__(self, get_response: Callable[[HttpRequest], HttpResponseBase]) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        return self.get_response(request)


class SessionLimits(Middleware):
    """Middleware that ends a session after 15 idle minutes, 8 hours after sign-in, or when it is revoked.

    Automatic polls do not count as activity. Times come from the web server's clock, not the database's.
    """

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        now = timezone.now().timestamp()
        if request.user.is_authenticated:
            ended = why_ended(request.session, request.user, now=now)
            if ended:
                logout(request)
                request.session_ended = ended  # type: ignore[attr-defined]
            elif not is_poll(request) and now - request.session.get(SEEN_AT, 0) >= TOUCH_SECONDS:
                request.session.setdefault(SIGNED_IN_AT, now)
                request.session[SEEN_AT] = now
                note_client(request)
        response = self.get_response(request)
        if request.user.is_authenticated and SIGNED_IN_AT not in request.session:
            request.session[SIGNED_IN_AT] = request.session[SEEN_AT] = now  # this request signed in
        elif request.method == "POST" and request.user.is_authenticated:
            request.session[ACTED_AT] = timezone.now().timestamp()
        return response


class NoStore(Middleware):
    """Middleware that forbids caching by default, and varies responses on cookies and on htmx's request headers."""

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        response = self.get_response(request)
        if not response.has_header("Cache-Control"):
            response.headers["Cache-Control"] = "no-store"
        patch_vary_headers(response, ["HX-Request", "HX-Boosted", "Cookie"])
        return response


class MethodNotAllowed(Middleware):
    """Middleware that renders an error page into Django's empty 405 responses."""

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        response = self.get_response(request)
        if isinstance(response, HttpResponseNotAllowed) and not response.content:
            response.content = render_to_string(
                "dashboard/common/method_not_allowed.html", {"version": __version__}, request
            )
        return response


class SlowQueries(Middleware):
    """Middleware that responds with an explanatory 503 page when a query times out (`TooSlow`)."""

    def process_exception(self, request: HttpRequest, exception: Exception) -> HttpResponse | None:
        return too_slow(request, exception) if isinstance(exception, TooSlow) else None
