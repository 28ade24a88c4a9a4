"""The page that says that a query has timed out, or has found no free connection."""

from collections.abc import Sequence

from django.http import HttpRequest, HttpResponse

from fencewatch.dashboard.people.access import TooSlow
from fencewatch.dashboard.people.signed_out import is_poll
from fencewatch.dashboard.services.database_errors import FAULT_HEADER, TOO_SLOW
from fencewatch.dashboard.templating import render_to_string


def too_slow(request: HttpRequest, error: TooSlow, *, sent_again: Sequence[tuple[str, str]] = ()) -> HttpResponse:
    """Return the page for a timeout. Its button posts the fields `sent_again`, which must hold no secret or raw id."""
    template = "dashboard/common/_too_slow.html" if is_poll(request) else "dashboard/common/too_slow.html"
    body = render_to_string(template, {"message": str(error), "sent_again": sent_again}, request)
    return HttpResponse(body, status=503, headers={FAULT_HEADER: TOO_SLOW.title})
