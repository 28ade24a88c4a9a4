"""The Workers page, and the page of Celery applications that `fencewatch shadow` observes."""

from django.http import HttpResponse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import live
from fencewatch.dashboard.pages.status.tables import ForeignWorkersTable, RunsTable, TasksTable, WorkersTable
from fencewatch.workitems.features.shadow.overview import applications
from fencewatch.workitems.queries.common.reading import database_clock, stamp_of
from fencewatch.workitems.queries.status import workers


@require_safe
@operator_view
@accepts_filters("sort", "foreign_sort")
def workers_page(request: PersonRequest) -> HttpResponse:
    """Show the running workers and the items that they have claimed."""
    seen = workers.workers(request.person.scope)
    stamp = stamp_of(seen.at, seen.listed, seen.foreign, seen.elsewhere, seen.left_out)
    unreported = () if any(worker.usage for worker in seen.listed) else ("usage",)
    context = {
        "workers": seen,
        "at": seen.at,
        "own_table": WorkersTable(seen.listed, exclude=unreported).sorted_for(request),
        "foreign_table": ForeignWorkersTable(seen.foreign).sorted_for(request),
    }
    return live(request, "status/workers", context, stamp=stamp)


@require_safe
@operator_view
@accepts_filters("sort")
def shadow(request: PersonRequest) -> HttpResponse:
    """Show each observed Celery task with its duplicate and lost runs."""
    at = database_clock()
    seen = applications(at=at)
    stamp = stamp_of(
        at, [(one.name, one.watched_since, one.facts, [task.seen.runs for task in one.tasks]) for one in seen]
    )
    shown = [
        (
            one,
            TasksTable(one.tasks).sorted_for(request),
            [(task, [(found, RunsTable(found.bars)) for found in task.happened]) for task in one.wrong],
        )
        for one in seen
    ]
    return live(request, "status/shadow", {"applications": shown, "at": at}, stamp=stamp)
