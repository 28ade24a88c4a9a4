"""The answer to a person who is not signed in, for a page and for a live region."""

from urllib.parse import urlsplit

from django.conf import settings
from django.contrib.auth import REDIRECT_FIELD_NAME
from django.contrib.auth.views import redirect_to_login
from django.http import HttpRequest, HttpResponse, QueryDict
from django.shortcuts import resolve_url

from fencewatch.dashboard.routing.actions import page_of_form


def is_htmx(request: HttpRequest) -> bool:
    """Whether a page updates its live region, rather than a browser loading a page."""
    return request.headers.get("HX-Request") == "true"


def signed_out(request: HttpRequest) -> HttpResponse:
    """The answer to a person who is not signed in.

    A page redirects to the sign-in page, which leads back. A live region answers 401 with HX-Redirect, so that the
    sign-in form does not appear inside the page, and the page stops updating itself.
    """
    ended = getattr(request, "session_ended", "")
    if not is_htmx(request):
        back = request.get_full_path() if request.method == "GET" else page_of_form(request)
        answer: HttpResponse = redirect_to_login(back, resolve_url(settings.LOGIN_URL), REDIRECT_FIELD_NAME)
        if not back or ended:
            answer["Location"] = _sign_in_url(back=back, ended=ended)
        return answer
    answer = HttpResponse("You are signed out. Sign in again.\n", status=401, content_type="text/plain; charset=utf-8")
    answer["HX-Redirect"] = _sign_in_url(back=_page_of(request), ended=ended)
    return answer


def _sign_in_url(*, back: str, ended: str) -> str:
    query = QueryDict(mutable=True)
    if back:
        query[REDIRECT_FIELD_NAME] = back
    if ended:
        query["ended"] = ended
    url = resolve_url(settings.LOGIN_URL)
    return f"{url}?{query.urlencode(safe='/')}" if query else url


def _page_of(request: HttpRequest) -> str:
    """The page around a live region, from htmx's header if it names this host; else the region's own address."""
    address = _own_address(request, request.headers.get("HX-Current-URL", ""))
    return address or (request.get_full_path() if request.method == "GET" else "")


def _own_address(request: HttpRequest, address: str) -> str:
    """The path and the query of an address; empty if it belongs to another host."""
    parts = urlsplit(address)
    if parts.netloc != request.get_host() or not parts.path.startswith("/") or parts.path.startswith("//"):
        return ""
    return f"{parts.path}?{parts.query}" if parts.query else parts.path
