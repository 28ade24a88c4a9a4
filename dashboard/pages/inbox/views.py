"""Views of the inbox, which groups quarantined items by payload error. A batch can act on a whole group."""

from typing import Any
from urllib.parse import urlencode
from uuid import uuid4

from django.contrib import messages
from django.http import HttpRequest, HttpResponse, QueryDict
from django.urls import reverse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.action_forms import posted_text
from fencewatch.dashboard.pages.common.cache import cached
from fencewatch.dashboard.pages.common.context import PersonRequest, caller_of, fans_out, operator_view, request_context
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import SeeOther, is_unchanged, live, not_modified, page
from fencewatch.dashboard.pages.inbox.group_page import group_context
from fencewatch.dashboard.pages.inbox.refusals import inbox_context
from fencewatch.dashboard.people.signed_out import is_poll
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.services import actions, merging
from fencewatch.dashboard.services.fan_out import Parts
from fencewatch.workitems.operations.actions import ExpectedState
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.common.rows import Row
from fencewatch.workitems.queries.inbox import inbox
from fencewatch.workitems.queries.inbox.inbox import GroupName


def _read(request: PersonRequest) -> inbox.Inbox:
    teams = inbox.teams_to_show(request.person.teams)
    return cached(request, ("inbox", teams), lambda: inbox.inbox(request.person.scope, teams))


@require_safe
@fans_out(_read)
@accepts_filters()
def inbox_page(request: PersonRequest, parts: Parts[inbox.Inbox]) -> HttpResponse:
    """Show the quarantined items and other problems that the teams who enqueue work must fix, oldest first."""
    found = merging.inboxes(list(parts.values()))
    if is_unchanged(request, found.stamp):
        return not_modified(request, found.stamp, at=found.at)
    return live(request, "inbox/inbox", inbox_context(request, found), stamp=found.stamp)


@require_safe
@operator_view
@accepts_filters("type", "because", "fault", "first")
def group(request: PersonRequest) -> HttpResponse:
    """Show what is wrong with the payloads of the items that share one error, and what would make them valid."""
    named = group_in(request.GET)
    found = inbox.members(request.person.scope, named)
    if is_unchanged(request, found.stamp):
        return not_modified(request, found.stamp, at=found.at)
    context: dict[str, Any] = group_context(request, found) | {"named": named, "query": _query(named)}
    if context["diagnosis"].under_way or is_poll(request):
        return live(request, "inbox/group", context, stamp=found.stamp)
    return page(request, "inbox/group", context)


@post_only
def check_group(request: HttpRequest) -> HttpResponse:
    """Start payload checks for the items on a group's page: the selected ones, else those without a result, else all."""
    named = group_in(request.POST)
    ticked = {text.partition(":")[0] for text in request.POST.getlist("item")}
    with request_context(request) as person:
        shown = inbox.members(person.scope, named).members
    idle = [one for one in shown if not (one.payload_check and one.payload_check.is_under_way)]
    if ticked:
        chosen = [one for one in idle if one.row.full in ticked]
    else:
        chosen = [one for one in idle if not (one.payload_check and one.payload_check.has_result)]
        chosen = chosen or (idle if len(idle) == len(shown) else [])
    answers = actions.perform_each(caller_of(request), "check", {one.row.digest: _as_read(one.row) for one in chosen})
    if refused := [answer for answer in answers if answer.outcome != "applied"]:
        why = refusal_message(refused[0].because)
        messages.warning(request, f"{len(refused)} of {len(answers)} not checked. {why}")
    return SeeOther(group_url(named))


def _as_read(row: Row) -> ExpectedState:
    # A check changes no item, so it needs neither the state that the page showed nor a form's token.
    return ExpectedState(state=row.state, fence=row.fence, reason="Checked with its inbox group", token=uuid4())


def group_in(data: QueryDict) -> GroupName:
    """Parse the fields that identify an inbox group (items with the same payload error) from a query or form."""
    job_type, reason, fault = (posted_text(data, name)[:200] for name in ("type", "because", "fault"))
    return GroupName(job_type=job_type, reason=reason, fault=fault, first_run=data.get("first", "") == "yes")


def group_url(named: GroupName) -> str:
    """Return the address of an inbox group's page."""
    return f"{reverse('group')}?{_query(named)}"


def _query(named: GroupName) -> str:
    first = "yes" if named.first_run else ""
    parts = {"type": named.job_type, "because": named.reason, "fault": named.fault, "first": first}
    return urlencode({name: text for name, text in parts.items() if text})
