"""Batch creation from selected items, a list filter, an inbox group or the remainder of an earlier batch."""

import re
from dataclasses import replace
from typing import Any
from urllib.parse import urlencode
from uuid import UUID

from django.contrib import messages
from django.http import HttpResponse, QueryDict
from django.urls import reverse

from fencewatch.dashboard.pages.common.context import PersonRequest, caller_of, request_context
from fencewatch.dashboard.pages.common.rendering import SeeOther, missing, page
from fencewatch.dashboard.pages.common.slow_page import too_slow
from fencewatch.dashboard.pages.inbox.views import group_in
from fencewatch.dashboard.pages.work.filters import FilterBar, chips
from fencewatch.dashboard.people.access import CONTEXT_SECONDS, TooSlow
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.services import batches
from fencewatch.dashboard.services.batches import NotMade
from fencewatch.dashboard.services.caller import ShardsMissing
from fencewatch.dashboard.services.filters import filters_in, pairs_in, refuse_unknown
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.common.scope import CAP, BadFilter
from fencewatch.workitems.verbs import FOR_MANY

_OWN = ("verb", "item", "reason")  # the fields of the form that are no filters
_NOT_SENT_AGAIN = ("csrfmiddlewaretoken", "reason")
_OF_GROUP = ("type", "because", "fault", "first")


@post_only
def new(request: Any) -> HttpResponse:
    """Create a batch on each shard from the items that the user selected, and show a preview. No item changes yet."""
    caller, verb = replace(caller_of(request), seconds=CONTEXT_SECONDS), request.POST.get("verb", "")
    try:
        if verb not in FOR_MANY:
            raise NotMade("no_such_item")
        refuse_unknown(request.GET, known=(), besides=())
        selection = _selection(request.POST)
        made = batches.create(caller, verb, selection)
    except ShardsMissing:
        made = {}
    except TooSlow as error:
        fields = [(name, one) for name, given in request.POST.lists() if name not in _NOT_SENT_AGAIN for one in given]
        return too_slow(request, error, sent_again=fields)
    except BadFilter as error:
        with request_context(request):
            return page(request, "work/work", _list_context(request, error), status=400)
    except NotMade as refused:
        if refused.because == "no_items" and not request.POST.getlist("item"):
            messages.warning(request, "There are no such items any more, so nothing was begun.")
            return SeeOther(f"{reverse('work')}?{selection.chosen_by.get('query', '')}".rstrip("?"))
        with request_context(request):
            if refused.because in batches.BARRED:
                return page(
                    request, "batches/batch_refused", {"why": refusal_message(refused.because, verb=verb)}, status=403
                )
            return missing(request)
    if len(made) == 1 and not (caller.sharding and caller.sharding.is_partial):
        return SeeOther(reverse("batch", args=[one.batch_id for one in made.values()]))
    with request_context(request):
        return page(request, "batches/several_batches", {"made": {name: one.batch_id for name, one in made.items()}})


def _selection(data: QueryDict) -> batches.Selection:
    """Read the items that a form selects. Ticked checkboxes take precedence over "all items of this list or group".

    Raise BadFilter if the list's filter is invalid or unknown, or is empty and would select all unfinished work.
    """
    if data.get("again"):
        refuse_unknown(data, known=(), besides=(*_OWN, "again"))
    elif data.get("of") == "group":
        refuse_unknown(data, known=_OF_GROUP, besides=(*_OWN, "of"))
    else:
        filters = filters_in(data, besides=_OWN)
    if ticked := [text.partition(":")[0] for text in data.getlist("item")[:CAP]]:
        return batches.by_digests([bytes.fromhex(text) for text in ticked if re.fullmatch("[0-9a-f]{64}", text)])
    if data.get("again"):
        try:
            return batches.rest_of(UUID(data.get("again", "")))
        except ValueError:
            return batches.by_digests([])
    if data.get("of") == "group":
        return batches.by_group(group_in(data))
    return batches.by_filter(filters, query=urlencode(pairs_in(data)))


def _list_context(request: PersonRequest, error: BadFilter) -> dict[str, Any]:
    form = FilterBar(request.POST, person=request.person)
    return {"form": form, "chips": chips(request.POST), "filtered": True, "refused": error}
