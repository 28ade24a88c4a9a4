"""Middleware that makes users set up the second factor that their role requires."""

from collections.abc import Mapping
from typing import Any
from urllib.parse import urlencode

from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import reverse
from django_htmx.http import HttpResponseClientRedirect
from django_htmx.middleware import HtmxDetails

from fencewatch.dashboard.middleware import Middleware
from fencewatch.dashboard.people.sign_in_flow import must_set_up
from fencewatch.dashboard.people.signed_out import is_poll

# An allow-list, so that a new route is closed too. The set-up needs a recent sign-in, which may lead to the provider.
OPEN_ROUTES = frozenset(
    {"second-factor", "confirm-sign-in", "oidc-confirm", "oidc-callback", "sign-in-code", "sign-out", "alive"}
)


class SecondFactorRequired(Middleware):
    """Middleware that answers every request of such a user with the way to the set-up page."""

    def process_view(
        self, request: HttpRequest, view: Any, args: Any, kwargs: Mapping[str, Any]
    ) -> HttpResponse | None:
        name = (request.resolver_match and request.resolver_match.url_name) or ""
        if name in OPEN_ROUTES or name.startswith("api-") or not must_set_up(request):  # the API ignores sessions
            return None
        url = reverse("second-factor")
        if request.method == "GET" and not is_poll(request):
            url += f"?{urlencode({'next': request.get_full_path()}, safe='/')}"
        if not HtmxDetails(request):
            return HttpResponseRedirect(url)
        response = HttpResponseClientRedirect(url, content="Set up a second factor first.\n", content_type="text/plain")
        response.status_code = 403
        return response
