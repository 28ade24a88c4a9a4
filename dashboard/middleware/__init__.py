"""Middleware: the length of sessions, no caching, and pages for refused methods and slow queries.

NoStore comes right after the static files, SessionLimits right after authentication, and the others next to the views.
"""

from collections.abc import Callable
from typing import Any

from django.conf import settings
from django.contrib.auth import logout
from django.dispatch import receiver
from django.http import HttpRequest, HttpResponse, HttpResponseBase, HttpResponseNotAllowed
from django.template import TemplateDoesNotExist
from django.template.loader import render_to_string
from django.utils import timezone
from django.utils.cache import patch_vary_headers
from django_structlog.signals import bind_extra_request_metadata

from fencewatch.dashboard.pages.common.database_errors import FAULT_HEADER, TOO_SLOW
from fencewatch.dashboard.people.access import TooSlow
from fencewatch.dashboard.people.sessions import ACTED_AT
from fencewatch.dashboard.people.signed_out import is_htmx
from fencewatch.version import __version__

POLL_HEADER = "X-Fencewatch-Poll"  # on requests of a page that updates itself
SIGNED_IN_AT = "fencewatch_signed_in_at"
SEEN_AT = "fencewatch_seen_at"
TOUCH_SECONDS = 30  # sessions are written at most this often, so an idle one can end this much too early

GetResponse = Callable[[HttpRequest], HttpResponseBase]


def is_poll(request: HttpRequest) -> bool:
    """Whether the page updated itself, without a person."""
    return POLL_HEADER in request.headers


@receiver(bind_extra_request_metadata)
def _mark_poll(request: HttpRequest, log_kwargs: dict[str, Any], **ignored: Any) -> None:
    log_kwargs["is_poll"] = is_poll(request) or request.path_info == "/alive/"  # for logs.without_idle_polls


class SessionLimits:
    """A session ends after 15 minutes without a click, and 8 hours after the sign-in.

    Requests of a page that updates itself do not extend it. Times come from the web server's clock, not the database's.
    """

    def __init__(self, get_response: GetResponse) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        now = timezone.now().timestamp()
        if request.user.is_authenticated:
            ended = self._ended(request, now=now)
            if ended:
                logout(request)
                request.session_ended = ended  # type: ignore[attr-defined]
            elif not is_poll(request) and now - request.session.get(SEEN_AT, 0) >= TOUCH_SECONDS:
                request.session.setdefault(SIGNED_IN_AT, now)
                request.session[SEEN_AT] = now
        response = self.get_response(request)
        if request.user.is_authenticated and SIGNED_IN_AT not in request.session:
            request.session[SIGNED_IN_AT] = request.session[SEEN_AT] = now  # this request signed in
        elif request.method == "POST" and request.user.is_authenticated:
            request.session[ACTED_AT] = timezone.now().timestamp()
        return response

    def _ended(self, request: HttpRequest, *, now: float) -> str:
        if now - request.session.get(SEEN_AT, now) > settings.SESSION_IDLE_SECONDS:
            return "idle"
        if now - request.session.get(SIGNED_IN_AT, now) > settings.SESSION_ABSOLUTE_SECONDS:
            return "too-long"
        return ""


class NoStore:
    """Forbids caches to store pages, and keeps a live region apart from its page."""

    def __init__(self, get_response: GetResponse) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        response = self.get_response(request)
        if not response.has_header("Cache-Control"):
            response.headers["Cache-Control"] = "no-store"
        patch_vary_headers(response, ["HX-Request", "Cookie"])
        return response


class MethodNotAllowed:
    """Gives the answer 405 a page with text. Django's own answer is empty."""

    def __init__(self, get_response: GetResponse) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        response = self.get_response(request)
        if isinstance(response, HttpResponseNotAllowed) and not response.content:
            response.content = render_to_string("dashboard/method_not_allowed.html", {"version": __version__}, request)
        return response


class SlowQueries:
    """Answers 503 with an explanation if a query took too long."""

    def __init__(self, get_response: GetResponse) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        return self.get_response(request)

    def process_exception(self, request: HttpRequest, exception: Exception) -> HttpResponse | None:
        if not isinstance(exception, TooSlow):
            return None
        template = "dashboard/_too_slow.html" if is_htmx(request) else "dashboard/too_slow.html"
        headers = {FAULT_HEADER: TOO_SLOW.title}
        try:
            body = render_to_string(template, {"message": str(exception)}, request)
        except TemplateDoesNotExist:
            return HttpResponse(f"{exception}\n", status=503, content_type="text/plain; charset=utf-8", headers=headers)
        return HttpResponse(body, status=503, headers=headers)
