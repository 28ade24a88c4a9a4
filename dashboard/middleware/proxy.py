"""Names the header that a proxy has left out, and lets probes pass that come without a proxy."""

import logging
import re
from ipaddress import ip_address

from django.conf import settings
from django.core.exceptions import DisallowedHost
from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.http.request import split_domain_port

from fencewatch.dashboard.api.problems import Problem
from fencewatch.dashboard.middleware import Middleware

log = logging.getLogger(__name__)

# Set with the redirect to HTTPS. Browsers send it only over HTTPS, so it shows when that redirect would loop.
REDIRECTED = "__Host-fencewatch_redirected"
SEND_HOST = "A proxy must pass on the browser's Host header, with its port (nginx: proxy_set_header Host $http_host)."
SEND_SCHEME = "An HTTPS proxy must send X-Forwarded-Proto: https (nginx: proxy_set_header X-Forwarded-Proto https)."
NO_CLIENT = (
    "The proxy sends no X-Forwarded-For header, so all users share one limit on sign-in attempts"
    " (nginx: proxy_set_header X-Forwarded-For $remote_addr)."
)


class ProxyHeaders(Middleware):
    """Middleware that refuses with a reason what Django would answer with a bare 400, or redirect for ever."""

    _has_warned = False

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        is_probe = any(re.search(path, request.path.lstrip("/")) for path in settings.SECURE_REDIRECT_EXEMPT)
        if is_probe and _is_by_address(request):
            request.META["HTTP_HOST"] = settings.ALLOWED_HOSTS[0].lstrip(".")
        needs_https = settings.SECURE_SSL_REDIRECT and not (is_probe or request.is_secure())
        if faults := [why for why in (_host_fault(request), needs_https and _scheme_fault(request)) if why]:
            return _refusal(request, "\n".join(faults))
        if request.is_secure() and not (is_probe or self._has_warned or request.META.get("HTTP_X_FORWARDED_FOR")):
            self._has_warned = True
            log.warning(NO_CLIENT)
        response = self.get_response(request)
        if needs_https:
            response.set_cookie(REDIRECTED, "1", max_age=10, secure=True, httponly=True, samesite="Lax")
            response["Cache-Control"] = "no-store"
        return response


def origin_fault(request: HttpRequest) -> str:
    """Return how the origin of a form differs from the address that its request names, or "" if that is not known."""
    sent = re.match(r"(https?)://([\w.:\[\]-]+)", request.headers.get("Origin") or request.headers.get("Referer", ""))
    own = f"{request.scheme}://{request.get_host()}"
    if sent is None or sent[0] == own:
        return ""
    sentences = [f"The form came from {sent[0]}, but the request arrived for {own}."]
    if sent[2] != request.get_host():
        sentences.append(SEND_HOST)
    if sent[1] == "https" and not request.is_secure():
        sentences.append(_scheme_fault(request) or SEND_SCHEME)
    return " ".join(sentences)


def _host(request: HttpRequest) -> str:
    """Return the request's host without its port, or "" if it is malformed."""
    return split_domain_port(request.META.get("HTTP_HOST", ""))[0]


def _is_by_address(request: HttpRequest) -> bool:
    """Return whether the request names no host that a stranger's DNS could point to this server."""
    try:
        ip_address(_host(request).strip("[]"))
    except ValueError:
        return _host(request) == "localhost" or "HTTP_HOST" not in request.META
    return True


def _host_fault(request: HttpRequest) -> str:
    if request.path.startswith(settings.STATIC_URL):  # WhiteNoise serves its files under any name
        return ""
    try:
        request.get_host()
    except DisallowedHost:
        if host := _host(request):
            return f"The Host header names {host}, which FENCEWATCH_ALLOWED_HOSTS does not list. {SEND_HOST}"
        return f"The Host header is missing or malformed. {SEND_HOST}"
    return ""


def _scheme_fault(request: HttpRequest) -> str:
    """Return why the request counts as plain HTTP, or "" if it is that, so that a redirect helps."""
    match request.META.get("HTTP_X_FORWARDED_PROTO"):
        case None:
            return f"The request has no X-Forwarded-Proto header, so it counts as plain HTTP. {SEND_SCHEME}"
        case "https":  # gunicorn has not believed it
            peer = request.META.get("REMOTE_ADDR")
            return f"X-Forwarded-Proto came from {peer}. If that is your proxy, add it to FENCEWATCH_PROXY_ADDRESSES."
        case "http" if REDIRECTED not in request.COOKIES:
            return ""
        case _:
            return f"The X-Forwarded-Proto header has another value than https. {SEND_SCHEME}"


def _refusal(request: HttpRequest, why: str) -> HttpResponseBase:
    """Answer without a page, whose style sheet might be refused too."""
    response: HttpResponseBase = HttpResponse(f"{why}\n", status=400, content_type="text/plain; charset=utf-8")
    if request.path_info.startswith("/api/"):
        response = Problem(400, "bad_request", why).response()
    response["Cache-Control"], response["X-Content-Type-Options"] = "no-store", "nosniff"
    return response
