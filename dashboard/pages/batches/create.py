"""Batch creation from selected items, a list filter, an inbox group or the remainder of an earlier batch."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import batched, chain
from typing import Any
from urllib.parse import urlencode
from uuid import UUID

from django.contrib import messages
from django.http import HttpResponse, QueryDict
from django.urls import reverse

from fencewatch.dashboard.pages.common.rendering import SeeOther, missing, page
from fencewatch.dashboard.pages.inbox.views import group_in
from fencewatch.dashboard.pages.work.filters import FilterBar, chips, filters_in, pairs_in, refuse_unknown
from fencewatch.dashboard.people.access import CONTEXT_SECONDS, Person, PersonRequest
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.dashboard.sharding.fan_out import Parts, fans_out
from fencewatch.dashboard.sharding.request_state import shard_state_of
from fencewatch.workitems.models import Batch
from fencewatch.workitems.operations import batches
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries import inbox, lists
from fencewatch.workitems.queries.batches import digests_left
from fencewatch.workitems.queries.overview import CAP, BadFilter
from fencewatch.workitems.verbs import FOR_MANY

_OWN = ("verb", "item", "reason")  # the fields of the form that are no filters
_OF_GROUP = ("type", "because", "fault", "first")


@dataclass(frozen=True, kw_only=True)
class _Frozen:
    """The result of creating a batch on one shard: the new batch's id, or the reason why none was created."""

    batch: UUID | None = None
    because: str = ""
    error: BadFilter | None = None
    query: str = ""


def _freeze(request: PersonRequest) -> _Frozen:
    verb = request.POST.get("verb", "")
    if verb not in FOR_MANY:
        return _Frozen(because="missing")
    try:
        refuse_unknown(request.GET, known=(), besides=())
        chosen_by, found = _chosen(request.person, request.POST)
    except BadFilter as error:
        return _Frozen(error=error)
    first = next(found, None)
    if first is None:
        return _Frozen(query=chosen_by.get("query", ""))
    batch = batches.open_batch(verb, chosen_by=chosen_by)
    if batch is None:
        return _Frozen(because="not_permitted")
    return _Frozen(batch=batch) if batches.fill(batch, chain([first], found)) else _Frozen(because="missing")


@post_only
@fans_out(_freeze, seconds=CONTEXT_SECONDS)
def new(request: PersonRequest, parts: Parts[_Frozen]) -> HttpResponse:
    """Create a batch on each shard from the items that the user selected, and show a preview. No item changes yet."""
    made, sharding = {name: part.batch for name, part in parts.items() if part.batch}, shard_state_of(request)
    first, reasons = next(iter(parts.values())), {part.because for part in parts.values()}
    if first.error:
        return page(request, "work", _list_context(request, first.error), status=400)
    if len(made) > 1 or (sharding and sharding.is_partial):
        return page(request, "several_batches", {"made": made})
    if made:
        return SeeOther(reverse("batch", args=list(made.values())))
    if "not_permitted" in reasons:
        return page(request, "batch_refused", {"why": refusal_message("not_permitted")}, status=403)
    if "missing" in reasons:
        return missing(request)
    messages.warning(request, "There are no such items any more, so nothing was begun.")
    return SeeOther(f"{reverse('work')}?{first.query}".rstrip("?"))


def _chosen(person: Person, data: QueryDict) -> tuple[dict[str, Any], Iterator[list[bytes]]]:
    """Return a description of how the user selected a batch's items, and the items' digests in chunks.

    Ticked checkboxes take precedence over "all items of this list or inbox group". Raise BadFilter if the list's filter
    is invalid or unknown, or is empty and would therefore select all unfinished work.
    """
    earlier = _earlier(data.get("again", ""))
    if data.get("again"):
        if earlier:  # otherwise there are no items anyway
            refuse_unknown(data, known=(), besides=(*_OWN, "again"))
    elif data.get("of") == "group":
        refuse_unknown(data, known=_OF_GROUP, besides=(*_OWN, "of"))
    else:
        filters = filters_in(data, besides=_OWN)
    ticked = [text.partition(":")[0] for text in data.getlist("item")[:CAP]]
    if ticked:
        return {"by": "ticks"}, iter([[bytes.fromhex(text) for text in ticked if re.fullmatch("[0-9a-f]{64}", text)]])
    if data.get("again"):
        left = digests_left(earlier.batch_id, step=batches.STEP) if earlier else iter(())
        return {"by": "batch", "batch": data.get("again", "")[:36]}, left
    if data.get("of") == "group":
        found = inbox.digests(person.scope, group_in(data), take=batches.MOST)
        return {"by": "group", "type": data.get("type", "")[:200]}, (
            list(step) for step in batched(found, batches.STEP)
        )
    if filters.is_empty:
        raise BadFilter("without a filter, this would mean all unfinished work. Select items, or choose a state first.")
    steps = lists.digests(person.scope, replace(filters, order="oldest"), most=batches.MOST, step=batches.STEP)
    return {"by": "filter", "query": urlencode(pairs_in(data))}, steps


def _earlier(text: str) -> Batch | None:
    try:
        return Batch.objects.filter(batch_id=UUID(text)).first()
    except ValueError:
        return None


def _list_context(request: PersonRequest, error: BadFilter) -> dict[str, Any]:
    form = FilterBar(request.POST, person=request.person)
    return {"form": form, "chips": chips(request.POST), "filtered": True, "refused": error}
