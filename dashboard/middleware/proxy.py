"""Names the header that a proxy has left out, and lets probes pass that come without a proxy."""

import logging
import re
from ipaddress import ip_address

from django.conf import settings
from django.http import HttpRequest, HttpResponse, HttpResponseBase

from fencewatch.dashboard.api.problems import Problem
from fencewatch.dashboard.middleware import Middleware
from fencewatch.dashboard.routing.proxy_faults import NO_CLIENT, REDIRECTED, host_fault, host_of, scheme_fault

log = logging.getLogger(__name__)


class ProxyHeaders(Middleware):
    """Middleware that refuses with a reason what Django would answer with a bare 400, or redirect for ever."""

    _has_warned = False

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        response = self._answer(request)
        if request.method == "HEAD" and isinstance(response, HttpResponse):
            response.content = b""  # gunicorn would drop it with a warning
        return response

    def _answer(self, request: HttpRequest) -> HttpResponseBase:
        is_probe = any(re.search(path, request.path.lstrip("/")) for path in settings.SECURE_REDIRECT_EXEMPT)
        if is_probe and _is_by_address(request):
            request.META["HTTP_HOST"] = settings.ALLOWED_HOSTS[0].lstrip(".")
        needs_https = settings.SECURE_SSL_REDIRECT and not (is_probe or request.is_secure())
        if faults := [why for why in (host_fault(request), needs_https and scheme_fault(request)) if why]:
            return _refusal(request, "\n".join(faults))
        if request.is_secure() and not (is_probe or self._has_warned or request.META.get("HTTP_X_FORWARDED_FOR")):
            self._has_warned = True
            log.warning(NO_CLIENT)
        response = self.get_response(request)
        if needs_https:
            response.set_cookie(REDIRECTED, "1", max_age=10, secure=True, httponly=True, samesite="Lax")
            response["Cache-Control"] = "no-store"
        return response


def _is_by_address(request: HttpRequest) -> bool:
    """Return whether the request names no host that a stranger's DNS could point to this server."""
    try:
        ip_address(host_of(request).strip("[]"))
    except ValueError:
        return host_of(request) == "localhost" or "HTTP_HOST" not in request.META
    return True


def _refusal(request: HttpRequest, why: str) -> HttpResponseBase:
    """Answer without a page, whose style sheet might be refused too."""
    response: HttpResponseBase = HttpResponse(f"{why}\n", status=400, content_type="text/plain; charset=utf-8")
    if request.path_info.startswith("/api/"):
        response = Problem(400, "bad_request", why).response()
    response["Cache-Control"], response["X-Content-Type-Options"] = "no-store", "nosniff"
    return response
