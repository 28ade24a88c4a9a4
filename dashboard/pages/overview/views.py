"""The overview page."""

from collections.abc import Sequence
from typing import Any

from django.http import HttpResponse
from django.template.backends.utils import csrf_input
from django.utils.safestring import SafeString
from django.utils.timezone import get_current_timezone_name
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.cache import cached
from fencewatch.dashboard.pages.common.context import PersonRequest, fans_out
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import is_unchanged, live, mirror_status, not_modified
from fencewatch.dashboard.pages.common.tables import SORT
from fencewatch.dashboard.pages.overview.flow import panel_of
from fencewatch.dashboard.pages.overview.signals import signals, stale_figures
from fencewatch.dashboard.pages.overview.snapshot import Snapshot, merged, snapshot
from fencewatch.dashboard.pages.overview.status import status_line
from fencewatch.dashboard.pages.overview.tables import CausesTable
from fencewatch.dashboard.people.signed_out import is_poll
from fencewatch.dashboard.services.fan_out import Parts, shard_state_of
from fencewatch.dashboard.templating import render_to_string
from fencewatch.workitems.queries.approvals.approval_rules import asks_for_default
from fencewatch.workitems.queries.overview.causes import Waiting, for_person, on_overview

# Stands for each user's own token in the cached HTML. User input cannot imitate it, because templates escape `<`.
_CSRF = SafeString("<!--csrf-->")


@require_safe
@fans_out(lambda request: cached(request, "overview", lambda: snapshot(request.person.scope)))
@accepts_filters(SORT)
def overview_page(request: PersonRequest, parts: Parts[Snapshot]) -> HttpResponse:
    """Show health problems and the work that needs an operator."""
    found = merged(list(parts.values()))
    if is_unchanged(request, found.stamp):
        return not_modified(request, found.stamp, at=found.overview.at)
    context = {"at": found.overview.at, "figures": _figures(request, found)}
    context["asks_for_rule"] = not is_poll(request) and request.person.menu.administers and asks_for_default()
    return live(request, "overview/overview", context, stamp=found.stamp)


def _figures(request: PersonRequest, found: Snapshot) -> SafeString:
    """Return the overview's content. Users share its cached HTML, except a user whom the page mentions."""
    user_id = request.person.user_id
    causes = on_overview(for_person(found.overview.causes, user_id))
    sharding = shard_state_of(request)
    shows = {
        "reader": user_id if any(user_id in cause.people for cause in causes) else None,
        "scope": request.person.scope,
        "only": sharding and sharding.only,
        "lacks": sharding and sharding.is_partial,
    }
    kind = (
        request.GET.get(SORT),
        get_current_timezone_name(),
        *shows.values(),
        *((cause.query, cause.is_mine) for cause in causes),
    )
    if kind not in found.drawn:
        found.drawn[kind] = _draw(request, found, causes, shows)
    return SafeString(found.drawn[kind].replace(_CSRF, csrf_input(request)))


def _draw(request: PersonRequest, found: Snapshot, causes: Sequence[Waiting], shows: dict[str, Any]) -> str:
    overview, mirror = found.overview, mirror_status(request)  # the cache keeps a snapshot only for one status
    is_partial = any(one["left_out"] or one.get("is_suspended") for one in found.warnings)
    counts = {tile.key: tile.count for tile in overview.tiles}
    table = CausesTable(
        causes,
        at=overview.at,
        charts=found.charts,
        steps=found.steps,
        reader=shows["reader"],
        has_due_times=mirror is None or mirror.has_due_times,
    )
    context = {
        "request": request,  # only for the table's sort links
        "csrf": _CSRF,
        "overview": overview,
        "at": overview.at,
        "names": found.names,
        "warnings": [
            render_to_string("dashboard/overview/_warnings.html", one | {"at": overview.at}) for one in found.warnings
        ],
        "status": status_line(found.warnings, at=overview.at),
        "is_partial": shows["lacks"] or is_partial or (mirror and mirror.needs_a_look),
        "mirror": mirror,
        "has_problems": any(one["problems"] or one["tasks"] or one["batches"] for one in found.warnings),
        "has_doubles": any(one["doubles"] for one in found.warnings),
        "has_ended_key": any(key.is_over for one in found.warnings for key in one["ending_keys"]),
        # A failed job's item is unknown, so the same number would stand there twice.
        "are_all_dead": mirror and mirror.has_dead_rows and counts.get("unknown") == counts.get("dead"),
        "panel": found.flow and panel_of(found.flow),
        "signals": () if found.flow else signals(overview, found.hour, found.delays),
        "stale": stale_figures(overview, found.hour, found.delays),
        # Late maintenance is in the status line already.
        "why_stale": "" if any(one["tasks"] for one in found.warnings) else next(iter(found.delays.values()), ""),
        "table": table.sorted_for(request),
        "more": len(overview.causes) - len(causes),
    }
    return render_to_string("dashboard/overview/_figures.html", shows | context)
