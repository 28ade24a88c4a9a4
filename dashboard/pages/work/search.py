"""Item search by digest, link, operation id, idempotency key or provider reference."""

from dataclasses import dataclass

from django.http import HttpResponse
from django.shortcuts import redirect
from django.urls import reverse
from django.views.decorators.http import require_http_methods

from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.people.access import PersonRequest
from fencewatch.dashboard.sharding.fan_out import Parts, fans_out
from fencewatch.dashboard.sharding.request_state import shard_state_of
from fencewatch.workitems.conf import options
from fencewatch.workitems.errors import BadIdentifier
from fencewatch.workitems.identifiers import full
from fencewatch.workitems.operations.search import Searched, search
from fencewatch.workitems.queries import find, merging

NO_DIGEST = "This is not a digest. Search for four characters or more of a digest (op_…), or use the search box."
# The HTTP status and message for each refusal code.
NOT_SEARCHED = {
    "too_many": (429, "You searched thirty times within a minute. Try again in a minute."),
    "one_at_a_time": (409, "Your previous search is still running. Try again."),
    "not_permitted": (403, "You may not search by real ids. Enter a digest (op_…) or a link, or ask an administrator."),
    "not_understood": (400, "This is not a valid search. Enter one digest, link, id, key or reference."),
}


@dataclass(frozen=True, kw_only=True)
class _Read:
    """One shard's search results: by full digest (`known`), digest prefix (`begins`) and operation id (`named`)."""

    known: bytes | None = None
    begins: find.Found | None = None
    searched: Searched | None = None
    named: find.Found | None = None
    refused: tuple[int, str] | None = None


def _asked(request: PersonRequest) -> str:
    return (request.POST if request.method == "POST" else request.GET).get("q", "")


def _read(request: PersonRequest) -> _Read:
    scope, wanted = request.person.scope, find.read(_asked(request))
    begins = find.find(scope, wanted) if wanted and wanted.short else None
    if wanted and wanted.full and (known := find.current(scope, bytes.fromhex(wanted.full))):
        return _Read(known=known)
    if request.method != "POST" or (wanted and wanted.has_prefix and begins and begins.rows):
        return _Read(begins=begins)
    try:
        answer = search(_asked(request), key=options.CONTEXT_KEY or b"")
    except BadIdentifier as error:
        return _Read(refused=(400, f"This is not a digest or an operation id: {error}"))
    if answer.outcome != "applied":
        return _Read(refused=NOT_SEARCHED[answer.because or ""])
    named = find.listed(answer.digests, more=answer.more) if answer.digests else None
    return _Read(begins=begins, searched=answer, named=named)


@require_http_methods(["GET", "HEAD", "POST"])
@fans_out(_read)
@accepts_filters("q")
def search_page(request: PersonRequest, parts: Parts[_Read]) -> HttpResponse:
    """Find items by digest, link or real id. The search box uses POST to keep real ids out of access logs."""
    read, wanted = list(parts.values()), find.read(_asked(request))
    begins = _together([one.begins for one in read])
    if known := next((one.known for one in read if one.known), None):
        return redirect("item", digest=full(known))
    if request.method != "POST":
        if begins is None or wanted is None:
            return page(request, "find", {"refused": NO_DIGEST}, status=400)
        return page(
            request, "find", {"asked": wanted.short, "searched_for": wanted.short, "found": begins, "at": begins.at}
        )
    if wanted and wanted.has_prefix and begins and begins.rows:
        return redirect(f"{reverse('find')}?q={wanted.short}")
    return _by_operation_id(request, read, begins)


def _by_operation_id(request: PersonRequest, read: list[_Read], begins: find.Found | None) -> HttpResponse:
    if refused := next((one.refused for one in read if one.refused), None):
        return page(request, "find", {"refused": refused[1]}, status=refused[0])
    named, sharding = _together([one.named for one in read]), shard_state_of(request)
    if named and len(named.rows) == 1 and not (sharding and sharding.is_partial):  # an unavailable shard may match too
        return redirect("item", digest=named.rows[0].full)
    if (found := named or begins) and found.rows:
        return page(request, "find", {"found": found, "at": found.at})
    ended = next((one.searched for one in read if one.searched and one.searched.ended_state), None)
    return page(request, "find", {"ended_state": ended.ended_state, "ended_at": ended.ended_at} if ended else {})


def _together(found: list[find.Found | None]) -> find.Found | None:
    return merging.findings([one for one in found if one]) if any(found) else None
