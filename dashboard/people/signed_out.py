"""Responses to unauthenticated requests."""

from urllib.parse import urlsplit

from django.conf import settings
from django.contrib.auth import REDIRECT_FIELD_NAME
from django.contrib.auth.views import redirect_to_login
from django.http import HttpRequest, HttpResponse, QueryDict
from django.shortcuts import resolve_url

from fencewatch.dashboard.routing.actions import page_of_form


def is_htmx(request: HttpRequest) -> bool:
    """Return whether the request is an htmx refresh of a live region rather than a full page load."""
    return request.headers.get("HX-Request") == "true"


def signed_out(request: HttpRequest) -> HttpResponse:
    """Send an unauthenticated user to the sign-in page, with a link back.

    A poll gets 401 with HX-Redirect instead of a redirect, so that polling stops and the sign-in form is not swapped into
    the live region.
    """
    ended = getattr(request, "session_ended", "")
    if not is_htmx(request):
        back = request.get_full_path() if request.method == "GET" else page_of_form(request)
        response: HttpResponse = redirect_to_login(back, resolve_url(settings.LOGIN_URL), REDIRECT_FIELD_NAME)
        if not back or ended:
            response["Location"] = _sign_in_url(back=back, ended=ended)
        return response
    response = HttpResponse(
        "You are signed out. Sign in again.\n", status=401, content_type="text/plain; charset=utf-8"
    )
    response["HX-Redirect"] = _sign_in_url(back=_page_of(request), ended=ended)
    return response


def _sign_in_url(*, back: str, ended: str) -> str:
    query = QueryDict(mutable=True)
    if back:
        query[REDIRECT_FIELD_NAME] = back
    if ended:
        query["ended"] = ended
    url = resolve_url(settings.LOGIN_URL)
    return f"{url}?{query.urlencode(safe='/')}" if query else url


def _page_of(request: HttpRequest) -> str:
    """Return the local URL of the page that sent this htmx request. Fall back to a GET request's own URL, then ""."""
    url = _local_url(request, request.headers.get("HX-Current-URL", ""))
    return url or (request.get_full_path() if request.method == "GET" else "")


def _local_url(request: HttpRequest, url: str) -> str:
    """Return a URL's path and query, or "" if the URL points to another host."""
    parts = urlsplit(url)
    if parts.netloc != request.get_host() or not parts.path.startswith("/") or parts.path.startswith("//"):
        return ""
    return f"{parts.path}?{parts.query}" if parts.query else parts.path
