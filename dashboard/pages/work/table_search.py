"""The page that searches an attached table itself, and the forms that open its hits or make a batch of them."""

import datetime
import math
from dataclasses import dataclass
from typing import Any

from django.http import HttpRequest, HttpResponse
from django.urls import reverse

from fencewatch.dashboard.pages.common.action_forms import batch_actions, posted_text
from fencewatch.dashboard.pages.common.context import PersonRequest, caller_of, request_context
from fencewatch.dashboard.pages.common.rendering import SeeOther, page
from fencewatch.dashboard.pages.work.revealed import spelled_out
from fencewatch.dashboard.services import batches, table_search
from fencewatch.dashboard.services.table_search import LONGEST, SHORTEST, Search, SearchRefused
from fencewatch.dashboard.templatetags.figures import shown_state
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.mirror.table.profile import DEAD
from fencewatch.workitems.operations import table_search as operations
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.operations.table_search import Hit, NotSearched
from fencewatch.workitems.queries.common.reading import database_clock
from fencewatch.workitems.queries.work import find
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import FOR_MANY

SHORTEST_WAIT = 3  # seconds between two stretches, so that a search stays below the limit of 30 a minute
NO_ITEM = (
    "This job cannot be opened. Its row has changed or is gone, or retention has removed its item, which never comes"
    " back."
)
ALL_DONE = "These jobs have succeeded or are gone, so no action applies to them."
_LATEST = 221_845_219_200  # the year 9000


@dataclass(frozen=True, repr=False)  # a debug log may print the context
class Typed:
    """The search text and the reason from the form, which the page shows again."""

    text: str
    reason: str


@dataclass(frozen=True, kw_only=True, repr=False)
class ShownHit:
    """A hit as the page shows it."""

    hit: Hit
    short: str
    state: str
    tenant: str
    at: datetime.datetime | None
    operation_id: str
    excerpt: str


def resumed(request: HttpRequest) -> Search:
    """Return the search that a form begins or carries on. Raises SearchRefused."""
    search = Search(text=request.POST.get("q", ""), in_payloads=request.POST.get("in") == "payloads")
    if sealed := request.POST.get("so_far"):
        search.resume(sealed, caller_of(request).user_id)
    return search


def in_payloads(request: HttpRequest) -> HttpResponse:
    """Search a stretch of the payloads, open one of the hits so far, or preview a batch of them."""
    search = None
    try:
        search = resumed(request)
        if "open" in request.POST or "batch" in request.POST:
            return _with_hits(request, search)
        table_search.in_payloads(caller_of(request), search, reason=posted_text(request.POST, "reason"))
    except SearchRefused as refused:
        return show_search(request, search, fault=str(refused), status=refused.status)
    except NotSearched as error:
        return show_search(request, search, fault=str(error), status=503)
    return show_search(request, search)


def _with_hits(request: HttpRequest, search: Search) -> HttpResponse:
    caller = caller_of(request)
    if "open" in request.POST:
        opened = table_search.open_hits(caller, [hit for hit in search.hits if hit.digest == request.POST["open"]])
        if opened:
            return SeeOther(reverse("item", args=[opened[0].hex()]))
        return show_search(request, search, fault=NO_ITEM, status=404)
    ticked = set(request.POST.getlist("item"))
    hits = [hit for hit in search.hits if (hit.digest in ticked or not ticked) and hit.state != State.SUCCEEDED]
    verb = request.POST.get("verb", "")
    if verb not in FOR_MANY:
        return show_search(request, search, fault="Choose an action.", status=400)
    if not (digests := table_search.open_hits(caller, hits)):
        return show_search(request, search, fault=ALL_DONE, status=409)
    try:
        (made,) = batches.create(caller, verb, batches.by_digests(digests)).values()  # a mirror has no shards
    except batches.NotMade as refused:
        return show_search(request, search, fault=refusal_message(refused.because, verb=verb), status=403)
    return SeeOther(reverse("batch", args=[made.batch_id]))


def show_search(request: Any, search: Search | None, *, fault: str = "", status: int = 200) -> HttpResponse:
    """Render the form that searches payloads, with the hits and the progress of `search`."""
    with request_context(request) as person:
        context = {
            "typed": Typed(request.POST.get("q", ""), "" if status == 422 else posted_text(request.POST, "reason")),
            "fault": fault,
            "shortest": SHORTEST,
            "longest": LONGEST,
            "may_search_payloads": operations.reach(in_payloads=True).tenants != [],
            "own_address": reverse("find"),
        }
        if search and (search.position.extent or search.position.is_over or not fault):
            context |= _progress(
                request, search, goes_on=not fault and (search.in_payloads or "so_far" in request.POST)
            )
            context["sealed"] = search.sealed(person.user_id)
        return page(request, "work/table_search", context, status=status)


def _progress(request: PersonRequest, search: Search, *, goes_on: bool) -> dict[str, Any]:
    """Return the context of a search's hits, and of the form that carries it on.

    That form sends itself until there is a new hit. A text from the search box may be no id, so its search waits.
    """
    hits = _shown(request, search) if search.in_payloads else []
    states = {State.UNKNOWN if one.hit.state == DEAD else one.hit.state for one in hits} - {State.SUCCEEDED}
    return {
        "search": search,
        "hits": hits,
        "at": database_clock(),
        "able": batch_actions([state for state in State if state in states]) if states else (),
        "wait": max(SHORTEST_WAIT, math.ceil(search.wait_seconds)),
        "goes_on": goes_on and not search.new_hits,
        # The share tells how large the table is, which is not for the user of one tenant.
        "percent": math.floor(100 * search.position.share) if request.person.sees_all else None,
    }


def _shown(request: PersonRequest, search: Search) -> list[ShownHit]:
    """Return the hits, those that have not succeeded first, and then the newest. An item's own state beats its row's."""
    person, digests = request.person, [bytes.fromhex(hit.digest) for hit in search.hits]
    listed = find.listed(list(find.current_digests(digests).values()), more=False).rows if digests else ()
    states = {row.full: shown_state(row) for row in listed}
    labels = {tenant.full: tenant.label for tenant in person.tenants}
    hits = sorted(search.hits, key=lambda hit: (hit.state == State.SUCCEEDED, -(hit.updated_at or 0)))
    return [
        ShownHit(
            hit=hit,
            short=show(bytes.fromhex(hit.digest)),
            state=states.get(hit.digest) or hit.state or "not_understood",
            tenant=labels.get(hit.tenant, ""),
            at=_time_of(hit),
            operation_id=spelled_out(hit.operation_id),
            excerpt=spelled_out(hit.excerpt or ""),
        )
        for hit in hits
        if person.sees_all or hit.tenant in labels
    ]


def _time_of(hit: Hit) -> datetime.datetime | None:
    if hit.updated_at is None or not 0 < hit.updated_at < _LATEST:
        return None
    return datetime.datetime.fromtimestamp(hit.updated_at, datetime.UTC)
