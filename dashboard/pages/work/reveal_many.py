"""The page that reveals several items for one reason: a cause's samples, or a whole page of the work list."""

import re
from typing import Any
from urllib.parse import urlencode

from django.http import HttpResponse, QueryDict
from django.urls import reverse

from fencewatch.dashboard.pages.common.action_forms import posted_text
from fencewatch.dashboard.pages.common.context import caller_of, request_context
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.pages.inbox.payload_text import PAYLOAD_SHOWN
from fencewatch.dashboard.pages.work.listing import ROWS
from fencewatch.dashboard.pages.work.revealed import shown_parts
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.services import reveals, search
from fencewatch.dashboard.services.filters import FIELDS
from fencewatch.dashboard.services.statuses import status_of
from fencewatch.workitems.operations.messages import refusal_message

SAMPLES = 3  # of a cause. So few items are shown with their traces open
_LIMIT = PAYLOAD_SHOWN // 5  # bytes of each value. An item's own page shows more


@post_only
def reveal_many(request: Any) -> HttpResponse:
    """Reveal the posted items. Each gets its audit entry before any value is read."""
    named = dict.fromkeys(one for one in request.POST.getlist("shown") if re.fullmatch("[0-9a-f]{64}", one))
    digests, reason = list(map(bytes.fromhex, named)), posted_text(request.POST, "reason")
    context = {"digests": list(named), "back": _back(request.POST), "of": request.POST.get("of", "")}
    context["query"] = request.POST.get("query", "")
    if not 0 < len(digests) <= ROWS:
        with request_context(request):
            return page(request, "work/revealed", context | {"fault": f"Choose 1 to {ROWS} items."}, status=400)
    caller = caller_of(request)
    found = reveals.reveal_many(caller, digests, reason=reason, limit=_LIMIT)
    listed = search.by_digests(caller, [digest for digest, one in found.items() if one.answer.outcome == "applied"])
    rows = {row.digest: row for row in listed.rows}
    items = [
        (row, {one.field: one for one in shown_parts(revealed, row.fence, bytes(row.stored.payload_hash).hex())})
        for digest, revealed in found.items()
        if (row := rows.get(digest))
    ]
    refused = next((one.answer for one in found.values() if one.answer.outcome != "applied"), None)
    context |= {
        "items": items,
        "at": listed.at,
        "is_short": len(items) <= SAMPLES,
        "ids": lambda: "\n".join(parts["operation_id"].to_copy for _, parts in items),
        "left_out": len(digests) - len(items),
        "fault": refusal_message(refused.because if refused else "no_such_item") if len(items) < len(digests) else "",
        "may_retry": bool(refused and not items and (refused.because or "").startswith("reason_")),
    }
    with request_context(request):
        return page(request, "work/revealed", context, status=200 if items else status_of(refused) if refused else 404)


def _back(data: QueryDict) -> str:
    """Return the URL of the list or the cause whose form this is."""
    asked = QueryDict(data.get("query", "")[:10_000])
    kept = [(name, one) for name in (*FIELDS, "cursor") for one in asked.getlist(name)]
    return f"{reverse('cause' if data.get('of') == 'cause' else 'work')}?{urlencode(kept)}".rstrip("?")
