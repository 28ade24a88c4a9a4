"""The inbox page's forms for acknowledging rejected broker or HTTP messages and enqueue conflicts."""

import re
from collections.abc import Sequence
from typing import Any
from urllib.parse import urlencode

from django.contrib import messages
from django.http import HttpResponse
from django.urls import reverse
from django.utils.dateparse import parse_datetime

from fencewatch.dashboard.pages.common.action_forms import posted_text, posted_token, token_for
from fencewatch.dashboard.pages.common.context import PersonRequest, operator_view
from fencewatch.dashboard.pages.common.rendering import SeeOther, page
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.operations.refusals import see_to
from fencewatch.workitems.queries.inbox import inbox
from fencewatch.workitems.queries.inbox.inbox import Inbox
from fencewatch.workitems.queries.inbox.refusals import Refused

FIELDS = ("tenant", "type", "source", "because", "shown", "until")


@post_only
@operator_view
def mark_seen(request: PersonRequest) -> HttpResponse:
    """Acknowledge the rejected messages or enqueue conflicts that one row of the inbox page showed."""
    named = {name: posted_text(request.POST, name)[:200] for name in FIELDS}
    # The token signs these fields, so they are safe to parse if it is valid.
    token = posted_token(request, "see_to", urlencode(named))
    answer = see_to(
        bytes.fromhex(named["tenant"]) if re.fullmatch("[0-9a-f]{64}", named["tenant"]) else None,
        job_type=named["type"],
        source=named["source"] or None,
        reason=named["because"],
        shown=int(named["shown"]) if token else 0,
        shown_until=parse_datetime(named["until"]) if token else None,
        token=token,
    )
    if answer.outcome == "applied":
        about = named["source"] or named["type"]
        messages.success(request, f"Marked as seen: {about}.")
        return SeeOther(reverse("inbox"))
    found = inbox.inbox(request.person.scope, inbox.teams_to_show(request.person.teams))
    shown = {"answer": answer, "because": refusal_message(answer.because), "live_url": reverse("inbox"), "polls": True}
    return page(request, "inbox/inbox", inbox_context(request, found) | shown, status=status_of(answer))


def inbox_context(request: PersonRequest, found: Inbox) -> dict[str, Any]:
    """Build the template context for inbox.html, with a "seen" form for each row of rejected messages or conflicts."""
    names = {tenant.full: tenant.label for tenant in request.person.tenants}
    hashed = inbox.with_hashes([*found.conflicts, *found.rejected])

    def lines(refusals: Sequence[Refused[Any]]) -> list[tuple[Refused[Any], dict[str, str], str, bool]]:
        return [
            (line, _form(request, line), names.get(line.tenant, "no tenant"), (line.tenant, line.job_type) in hashed)
            for line in refusals
        ]

    return {
        "inbox": found,
        "at": found.at,
        "may_see_to": inbox.may_see_to(),
        "many_tenants": len(names) > 1,
        "how_to_quarantine": None if found.groups else inbox.how_to_quarantine(),
        "conflicts": lines(found.conflicts),
        "rejected": lines(found.rejected),
    }


def _form(request: PersonRequest, line: Refused[Any]) -> dict[str, str]:
    """Return the hidden fields of the form that acknowledges a row of the inbox page: its values and a signed token."""
    shown = (line.tenant, line.job_type, line.source, line.reason, str(line.count), line.newest_at.isoformat())
    named = dict(zip(FIELDS, shown, strict=True))
    token = token_for(request.person.user_id, "see_to", urlencode(named))
    return named | {"token": token}
