"""The page of one cause (a group of items with the same failure), and the actions that assign it to a user."""

import datetime
from collections.abc import Callable
from typing import Any
from urllib.parse import urlencode

from django.contrib import messages
from django.http import HttpResponse, QueryDict
from django.template.backends.utils import csrf_input
from django.urls import reverse
from django.utils.safestring import SafeString
from django.utils.timezone import get_current_timezone_name
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.action_forms import (
    parse_inputs,
    posted_fields,
    posted_text,
    posted_token,
    refusal_context,
    token_for,
)
from fencewatch.dashboard.pages.common.cache import cached
from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import (
    SeeOther,
    is_unchanged,
    live,
    mirror_status,
    missing,
    not_modified,
    page,
)
from fencewatch.dashboard.pages.job_types.pauses import Pauses, pauses_of
from fencewatch.dashboard.pages.overview.cause_buttons import button_for
from fencewatch.dashboard.pages.overview.cause_chart import chart_of
from fencewatch.dashboard.pages.overview.cause_snapshot import CauseSnapshot, Details, cause_snapshot
from fencewatch.dashboard.pages.overview.tables import FirstItemsTable
from fencewatch.dashboard.pages.work.reveal_many import SAMPLES
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.people.signed_out import is_poll
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.routing.shards import shard_url
from fencewatch.dashboard.services.filters import FIELDS, parse_filters
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.dashboard.templating import render_to_string
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.db.current_database import shown_name
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.operations.causes import assign, leave, take
from fencewatch.workitems.queries.common.reading import items_clock
from fencewatch.workitems.queries.common.scope import BadFilter
from fencewatch.workitems.queries.job_types.holds import standings
from fencewatch.workitems.queries.overview.cause_details import SAMPLE
from fencewatch.workitems.queries.overview.cause_history import assignees
from fencewatch.workitems.queries.overview.causes import STALLED, Cause, Waiting, for_person, named_by, verbs_open_to
from fencewatch.workitems.queries.work.next_step import Step
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import VERBS
from fencewatch.workitems.verbs.on_call import RERUNS

NAMING = ("state", "stalled", "retrying", "type", "because", "fault")  # the work list's filters that name a cause
_PAUSE_REASONS = {  # without the error, which may come from another tenant's item
    "unknown": "Its items become unknown",
    "quarantined": "Its items are quarantined",
    "failed_terminal": "Its items fail",
    "stalled": "Its items stall",
    "retrying": "Its items keep failing",
}
NOBODY_NOTIFIED = "Notifications are not set up, so tell your colleague yourself. FENCEWATCH_CHAT_URL turns them on."


@require_safe
@operator_view
@accepts_filters(*NAMING)
def cause_page(request: PersonRequest) -> HttpResponse:
    """Show what is known about a cause, its next step, how its items split, and what colleagues have done."""
    named = _named(request.GET)
    if named is None:
        return missing(request)
    found = cached(request, ("cause", named.identity), lambda: _read(request, named))
    if found.is_divided and not is_poll(request):
        return SeeOther(f"{reverse('work')}?{named.query}")
    if is_unchanged(request, found.stamp):
        return not_modified(request, found.stamp, at=found.at)
    return live(request, "overview/cause", _context(request, named, found), stamp=found.stamp)


@post_only
@operator_view
def take_cause(request: PersonRequest) -> HttpResponse:
    """Assign a cause to the user, so colleagues see who handles it."""
    given = parse_inputs(VERBS["take"], posted_fields(request.POST))
    return _act(request, "take", take, note=given["note"], later=given["later"])


@post_only
@operator_view
def assign_cause(request: PersonRequest) -> HttpResponse:
    """Hand a cause over to a colleague."""
    note = posted_text(request.POST, "note").strip()
    return _act(request, "assign", assign, assignee=posted_text(request.POST, "assignee"), note=note)


@post_only
@operator_view
def leave_cause(request: PersonRequest) -> HttpResponse:
    """Unassign the user from a cause."""
    return _act(request, "leave", leave)


def _act(request: PersonRequest, verb: str, perform: Callable[..., ActionResult], **given: Any) -> HttpResponse:
    cause = _named(request.POST)
    token = posted_token(request, verb, cause.query if cause else "")
    state, name, because, fault = cause.identity if cause else ("", "", "", "")
    answer = perform(name, state=state, because=because, fault=fault, token=token, **given)
    if cause and answer.outcome == "applied":
        is_silent = verb == "assign" and not assignees(cause.identity).has_channels
        messages.success(request, f"{VERBS[verb].done}: {name}. {NOBODY_NOTIFIED if is_silent else ''}".strip())
        return SeeOther(reverse("overview"))
    context = _context(request, cause, _read(request, cause)) if cause else {}
    if cause:
        context |= {"own_address": context["live_url"], "polls": True}
    context |= refusal_context(verb, answer) | {"typed": {verb: given}}
    return page(request, "overview/cause", context, status=status_of(answer))


def _named(data: QueryDict) -> Cause | None:
    """Return the cause that a URL or a form names. None if it names none, or has other filters too."""
    if any(name in data for name in FIELDS if name not in NAMING):
        return None
    try:
        return named_by(parse_filters(data))
    except BadFilter:
        return None


def _read(request: PersonRequest, named: Cause) -> CauseSnapshot:
    if request.person.suspension:  # nobody can act now, and a banner says why
        return CauseSnapshot(at=items_clock())
    return cause_snapshot(request.person.scope, named, mirror_status(request))


def _context(request: PersonRequest, named: Cause, found: CauseSnapshot) -> dict[str, Any]:
    user_id, details = request.person.user_id, found.details
    context = {
        "at": found.at,
        "left_out": found.left_out,
        "is_over": not (details or found.left_out or found.is_divided or request.person.suspension),
        "live_url": f"{shard_url(shown_name(), 'cause')}?{(details.cause if details else named).query}",
    }
    if details is None:
        return context
    (cause,) = for_person([details.cause], user_id)
    offered = assignees(cause.identity)
    return context | {
        "cause": cause,
        "details": details,
        **_step(request, cause, details),
        "figures": _figures(request, found, details),
        "is_paused": cause.facts.held_until is not None and cause.facts.held_until > found.at,
        "key_is_over": abilities().run_jobs and cause.facts.key_is_over(found.at),
        "reader": user_id,
        "is_own": cause.is_assigned_to(user_id),
        "names": found.names,
        "offered": offered,
        "colleagues": sorted(names_of(offered.people).items(), key=lambda one: one[1].casefold()),
        "nobody_notified": NOBODY_NOTIFIED,
        "pauses": _pauses(cause, user_id, at=found.at),
        "take": VERBS["take"],
        "tokens": {verb: token_for(user_id, verb, cause.query) for verb in ("take", "assign", "leave")},
        "sample": SAMPLE,
    }


def _step(request: PersonRequest, cause: Waiting, details: Details) -> dict[str, Any]:
    """Return the context of the next step with its button, and of the other buttons for all items."""
    leading, csrf = details.leading, csrf_input(request)
    step = leading.step if leading else None
    verb, more = step.verb if step else "", _other_verbs(cause, step)
    allowed = verbs_open_to(cause, sorted({verb, cause.verb, "reveal", *more} & VERBS.keys()))
    with_step = sum(bool(step and one.step and one.step.code == step.code) for one in details.first)
    is_exception = verb == "abandon" != cause.verb and with_step < len(details.first)  # the others may still run
    button = None if is_exception else button_for(cause, verb or ("run_now" if cause.retries else ""), allowed)
    buttons = (button_for(cause, one, allowed) for one in dict.fromkeys((cause.verb, *more)))
    others = [one for one in buttons if one and not (button and one.leads_like(button))]
    running = next((batch for batch in details.batches if batch.stage == "running"), None)
    return {
        "leading": leading,
        "step": step,
        "with_step": with_step,
        "list_query": urlencode(cause.filters),
        "may_act": verb in allowed,
        "samples": details.first[:SAMPLES] if "reveal" in allowed and cause.state != STALLED else (),
        "running": running,
        "button": button and (button.html(csrf), button),
        "others": [] if running else [(one.html(csrf, is_primary=False), one) for one in others],
    }


def _other_verbs(cause: Waiting, step: Step | None) -> list[str]:
    """Return the actions for all items that a cause's page offers, besides its usual one and that of its next step."""
    if cause.retries:
        return ["run_now"]
    if cause.state == State.UNKNOWN and (cause.verb != "verdict" or (step and step.verb in (*RERUNS, "abandon"))):
        return ["redrive", "abandon"]
    return ["abandon"] if cause.has_failed and abilities().run_jobs else []


def _figures(request: PersonRequest, found: CauseSnapshot, details: Details) -> SafeString:
    """Return the HTML of the chart, the splits and the first items, which is the same for all users of one zone."""
    zone, mirror = get_current_timezone_name(), mirror_status(request)
    if zone not in found.drawn:
        absent = ["tenant"] if mirror and mirror.lacks.get("tenant_id") else []
        context = {
            "request": request,  # the table's tag needs one
            "at": found.at,
            "cause": details.cause,
            "details": details,
            "chart": details.series and chart_of(details.series),
            "table": FirstItemsTable(details.first, exclude=absent),
        }
        found.drawn[zone] = render_to_string("dashboard/overview/_cause_figures.html", context)
    return SafeString(found.drawn[zone])


def _pauses(cause: Waiting, user_id: int, *, at: datetime.datetime) -> Pauses | None:
    """Return the pauses of a cause's job type, with the offer to pause the cause's tenants. None if it cannot be paused."""
    if not cause.facts.registered or not abilities().pause:
        return None
    found = standings(cause.facts.name, among=cause.of_tenants)
    return pauses_of(cause.facts, found, user_id, at=at, reason=_PAUSE_REASONS[cause.state])
