"""The API's routes. Importing a module of endpoints adds them."""

from django.http import HttpRequest, HttpResponse
from django.urls import path, re_path

from fencewatch.dashboard.api import (  # noqa: F401
    approvals,
    audit,
    batches,
    causes,
    endpoints,
    holds,
    item_actions,
    items,
    new_batches,
    openapi,
    problems,
    tenants,
    webhooks,
)


@endpoints.answering
def unknown(request: HttpRequest) -> HttpResponse:
    """Answer any other path under /api/."""
    raise problems.of_status(404)


urlpatterns = [
    path(f"{endpoints.PREFIX}openapi.json", openapi.serve, name="api-openapi"),
    *endpoints.patterns(),
    re_path(r"^api/", unknown, name="api-unknown"),
]
