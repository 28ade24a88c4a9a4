"""Responses to unauthenticated requests."""

from django.conf import settings
from django.contrib.auth import REDIRECT_FIELD_NAME
from django.contrib.auth.views import redirect_to_login
from django.http import HttpRequest, HttpResponse, QueryDict
from django.shortcuts import resolve_url
from django_htmx.http import HttpResponseClientRedirect
from django_htmx.middleware import HtmxDetails

from fencewatch.dashboard.routing.actions import page_of_form


def is_poll(request: HttpRequest) -> bool:
    """Return whether the request is a live region's refresh. A boosted link or form is none: it gets the whole page."""
    htmx = HtmxDetails(request)  # `request.htmx` is missing if a request fails in an outer middleware
    return bool(htmx) and not htmx.boosted


def signed_out(request: HttpRequest) -> HttpResponse:
    """Send an unauthenticated user to the sign-in page, with a link back.

    htmx gets 401 with HX-Redirect instead of a redirect, so that polling stops and the sign-in form is not swapped into
    the page.
    """
    ended = getattr(request, "session_ended", "")
    if not HtmxDetails(request):
        back = request.get_full_path() if request.method == "GET" else page_of_form(request)
        response: HttpResponse = redirect_to_login(back, resolve_url(settings.LOGIN_URL), REDIRECT_FIELD_NAME)
        if not back or ended:
            response["Location"] = _sign_in_url(back=back, ended=ended)
        return response
    url = _sign_in_url(back=_page_of(request), ended=ended)
    response = HttpResponseClientRedirect(
        url, content="You are signed out. Sign in again.\n", content_type="text/plain"
    )
    response.status_code = 401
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
    url = HtmxDetails(request).current_url_abs_path or ""
    if url.startswith("/") and not url.startswith("//"):
        return url.partition("#")[0]
    return request.get_full_path() if request.method == "GET" else ""
