"""The page of suspected duplicates: items that a producer probably enqueued twice under different operation ids."""

from django.http import HttpResponse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.action_forms import posted_text
from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.workitems.queries.common.reading import database_clock
from fencewatch.workitems.queries.inbox import inbox
from fencewatch.workitems.queries.work import duplicates


@require_safe
@operator_view
@accepts_filters("type")
def duplicates_page(request: PersonRequest) -> HttpResponse:
    """Show the last week's suspected duplicates, newest first, optionally for one job type."""
    job_type = posted_text(request.GET, "type")[:200]
    tenants = inbox.tenants_of(request.person.scope)
    context = {
        "at": database_clock(),
        "job_type": job_type,
        "producers": duplicates.producers(tenants),
        "groups": duplicates.groups(tenants, job_type=job_type),
        "most": duplicates.SHOWN,
        "many_tenants": len(tenants) > 1,
    }
    return page(request, "inbox/twins", context)
