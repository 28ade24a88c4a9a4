"""The pages that a mirror does not offer, because they are about work that Fencewatch itself enqueues or runs."""

from collections.abc import Mapping
from typing import Any

from django.http import HttpRequest, HttpResponse, HttpResponseBase

from fencewatch.dashboard.middleware import Middleware
from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.workitems.conf import options

_ROUTES = {
    "Fencewatch cannot hold a job type, because your own workers claim the rows.": ("hold", "release_hold"),
    "Scans see only some of your workers' claims. The list of work shows the worker of each item.": ("workers",),
    "Readiness checks, Celery tasks and cut-overs are for job types that Fencewatch's own workers run.": (
        *("readiness", "confirm", "prove", "inventory-export", "shadow", "cut-overs", "cut_over", "switch_back"),
    ),
    "Fencewatch does not see all that is enqueued, so it cannot look for suspected duplicates.": ("twins",),
}
NOT_OFFERED = {route: why for why, routes in _ROUTES.items() for route in routes}
"""Why a page is not offered, by the name of its route."""


@operator_view
def not_offered(request: PersonRequest, why: str) -> HttpResponse:
    """Explain that a page or a form does not exist for an attached table."""
    return page(request, "common/not_offered", {"why": why, "own_address": ""}, status=404)


class NotOnMirror(Middleware):
    """Middleware that answers the routes in NOT_OFFERED with an explanation, if a table is attached."""

    def process_view(
        self, request: HttpRequest, view: Any, args: Any, kwargs: Mapping[str, Any]
    ) -> HttpResponseBase | None:
        match = request.resolver_match
        why = NOT_OFFERED.get(match.url_name or "") if match and options.ATTACHED_URL else None
        return not_offered(request, why) if why else None
