"""The pages that a mirror does not offer, because they are about work that Fencewatch itself enqueues or runs."""

from collections.abc import Mapping
from typing import Any

from django.http import HttpRequest, HttpResponse, HttpResponseBase

from fencewatch.dashboard.middleware import Middleware
from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.workitems.conf.abilities import ATTACHED, abilities

NOT_OFFERED = ATTACHED.lacking("routes")
"""Why a page is not offered for an attached table, by the name of its route."""


@operator_view
def not_offered(request: PersonRequest, why: str) -> HttpResponse:
    """Explain that a page or a form does not exist for an attached table."""
    return page(request, "common/not_offered", {"why": why, "own_address": ""}, status=404)


class NotOnMirror(Middleware):
    """Middleware that answers with an explanation where the table lacks the ability for a route."""

    def process_view(
        self, request: HttpRequest, view: Any, args: Any, kwargs: Mapping[str, Any]
    ) -> HttpResponseBase | None:
        match, can = request.resolver_match, abilities()
        if not match or not can.act:  # a read-only dashboard has an answer of its own
            return None
        why = can.lacking("routes").get(match.url_name or "")
        return not_offered(request, why) if why else None
