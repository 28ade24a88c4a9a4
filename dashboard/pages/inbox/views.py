"""Views of the inbox, which groups quarantined items by payload error. A batch can act on a whole group."""

from typing import Any
from urllib.parse import urlencode

from django.http import HttpResponse, QueryDict
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.action_forms import posted_text
from fencewatch.dashboard.pages.common.cache import cached
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import is_unchanged, live, not_modified, page
from fencewatch.dashboard.pages.inbox.refusals import inbox_context
from fencewatch.dashboard.people.access import PersonRequest, operator_view
from fencewatch.dashboard.sharding.fan_out import Parts, fans_out
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries import inbox, merging
from fencewatch.workitems.queries.inbox import GroupName
from fencewatch.workitems.verbs import VERBS
from fencewatch.workitems.verbs.payloads import ON_PAYLOADS

GROUP_VERBS = tuple(verb.code for verb in ON_PAYLOADS if verb.for_many)


def _read(request: PersonRequest) -> inbox.Inbox:
    teams = request.person.teams
    return cached(request, ("inbox", teams), lambda: inbox.inbox(request.person.scope, teams))


@require_safe
@fans_out(_read)
@accepts_filters()
def inbox_page(request: PersonRequest, parts: Parts[inbox.Inbox]) -> HttpResponse:
    """Show the quarantined items and other problems that the teams who enqueue work must fix, oldest first."""
    found = merging.inboxes(list(parts.values()))
    if is_unchanged(request, found.stamp):
        return not_modified(request, found.stamp, at=found.at)
    return live(request, "inbox", inbox_context(request, found), stamp=found.stamp)


@require_safe
@operator_view
@accepts_filters("type", "because", "fault", "first")
def group(request: PersonRequest) -> HttpResponse:
    """Show the quarantined items that share one payload error, each with its latest validation result."""
    named = group_in(request.GET)
    found = inbox.members(request.person.scope, named)
    not_theirs = dict(inbox.refusals(GROUP_VERBS, job_type=named.job_type))
    if found.facts.has_unread_payloads:
        not_theirs["check"] = "payload_unread"
    context: dict[str, Any] = {
        "group": found,
        "at": found.at,
        "named": named,
        "query": _query(named),
        "verbs": [(VERBS[verb], refusal_message(not_theirs[verb])) for verb in GROUP_VERBS],
        "many_tenants": request.person.sees_all or len(request.person.tenants) > 1,
    }
    return page(request, "group", context)


def group_in(data: QueryDict) -> GroupName:
    """Parse the fields that identify an inbox group (items with the same payload error) from a query or form."""
    job_type, reason, fault = (posted_text(data, name)[:200] for name in ("type", "because", "fault"))
    return GroupName(job_type=job_type, reason=reason, fault=fault, first_run=data.get("first", "") == "yes")


def _query(named: GroupName) -> str:
    first = "yes" if named.first_run else ""
    parts = {"type": named.job_type, "because": named.reason, "fault": named.fault, "first": first}
    return urlencode({name: text for name, text in parts.items() if text})
