"""Responses to unauthenticated requests."""

from urllib.parse import urlsplit

from django.conf import settings
from django.contrib.auth import REDIRECT_FIELD_NAME
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict
from django.shortcuts import resolve_url
from django_htmx.http import HttpResponseClientRedirect
from django_htmx.middleware import HtmxDetails

from fencewatch.dashboard.routing.actions import page_of_form
from fencewatch.dashboard.templating import render
from fencewatch.version import __version__


def is_poll(request: HttpRequest) -> bool:
    """Return whether the request is a live region's refresh. A boosted link or form is none: it gets the whole page."""
    htmx = HtmxDetails(request)  # `request.htmx` is missing if a request fails in an outer middleware
    return bool(htmx) and not htmx.boosted


def signed_out(request: HttpRequest) -> HttpResponse:
    """Send an unauthenticated user to the sign-in page, with a link back.

    htmx gets 401 with HX-Redirect instead of a redirect, so that polling stops and the sign-in form is not swapped into
    the page.
    """
    if getattr(request, "host_user", None):  # signed in to the host project, and unknown to Fencewatch
        return render(request, "dashboard/common/no_role.html", {"version": __version__}, status=403)
    if not HtmxDetails(request):
        back = request.get_full_path() if request.method == "GET" else page_of_form(request)
        return HttpResponseRedirect(sign_in_url(request, back=back))
    url = sign_in_url(request, back=_page_of(request))
    response = HttpResponseClientRedirect(
        url, content="You are signed out. Sign in again.\n", content_type="text/plain"
    )
    response.status_code = 401
    return response


def sign_in_url(request: HttpRequest, *, back: str) -> str:
    """Return the URL of the sign-in page, which is the host project's if the pages are mounted, with a link back."""
    url = urlsplit(getattr(request, "host_sign_in", "") or resolve_url(settings.LOGIN_URL))
    query = QueryDict(url.query, mutable=True)
    if back:
        query[REDIRECT_FIELD_NAME] = request.build_absolute_uri(back) if url.netloc else back
    if ended := getattr(request, "session_ended", ""):
        query["ended"] = ended
    return url._replace(query=query.urlencode(safe="/")).geturl()


def _page_of(request: HttpRequest) -> str:
    """Return the local URL of the page that sent this htmx request. Fall back to a GET request's own URL, then ""."""
    url = HtmxDetails(request).current_url_abs_path or ""
    if url.startswith("/") and not url.startswith("//"):
        return url.partition("#")[0]
    return request.get_full_path() if request.method == "GET" else ""
