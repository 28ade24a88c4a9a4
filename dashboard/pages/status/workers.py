"""The Workers page."""

from django.http import HttpResponse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.rendering import live
from fencewatch.dashboard.people.access import PersonRequest, operator_view
from fencewatch.workitems.queries import workers
from fencewatch.workitems.queries.reading import stamp_of


@require_safe
@operator_view
def workers_page(request: PersonRequest) -> HttpResponse:
    """Show the running workers and the items that they have claimed."""
    seen = workers.workers(request.person.scope)
    stamp = stamp_of(seen.at, seen.listed, seen.foreign, seen.elsewhere, seen.left_out)
    return live(request, "workers", {"workers": seen, "at": seen.at}, stamp=stamp)
