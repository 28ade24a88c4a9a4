"""Django's handlers for server errors and CSRF failures."""

import sys

from django.http import HttpRequest, HttpResponse, HttpResponseBase

from fencewatch.dashboard.pages.reports.views import is_too_large, refuse_large
from fencewatch.dashboard.people.signed_out import is_poll
from fencewatch.dashboard.routing.proxy_faults import origin_fault
from fencewatch.dashboard.services.database_errors import FAULT_HEADER, RELOAD_SECONDS, database_problem
from fencewatch.dashboard.templating import render
from fencewatch.version import __version__


def server_error(request: HttpRequest) -> HttpResponse:
    """Render the 500 page, or 503 for a database outage. It runs no queries, since the database may be the cause."""
    fault = database_problem(sys.exception())
    context = {"version": __version__, "posted": request.method == "POST", "fault": fault}
    response = render(None, "dashboard/status/broken.html", context, status=503 if fault else 500)
    if fault:
        response[FAULT_HEADER] = fault.title
        if fault.passes and request.method != "POST":
            response["Refresh"] = str(RELOAD_SECONDS)
    return response


def csrf_failure(request: HttpRequest, reason: str = "") -> HttpResponseBase:
    """Respond to an invalid CSRF token with 403, or with 413 if it is missing because an upload was too large."""
    if is_too_large(request):
        return refuse_large(request)
    fault = origin_fault(request) if reason.startswith(("Origin checking", "Referer checking")) else ""
    if is_poll(request):
        why = fault or "This page is out of date. Reload it."
        return HttpResponse(f"Nothing was done. {why}\n", status=403, content_type="text/plain")
    return render(request, "dashboard/status/unproven.html", {"version": __version__, "why": fault}, status=403)
