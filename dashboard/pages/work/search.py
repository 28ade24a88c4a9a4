"""Item search by digest, link, operation id, idempotency key or provider reference."""

from typing import Any

from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.shortcuts import redirect
from django.urls import reverse
from django.views.decorators.http import require_http_methods

from fencewatch.dashboard.pages.common.context import PersonRequest, caller_of, operator_view
from fencewatch.dashboard.pages.common.known_filters import accepts_filters
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.pages.work import table_search
from fencewatch.dashboard.services import search
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.errors import BadIdentifier
from fencewatch.workitems.queries.work import find

NO_DIGEST = "This is not a digest. Search for four characters or more of a digest (op_…), or use the search box."


@require_http_methods(["GET", "HEAD", "POST"])
def search_page(request: HttpRequest) -> HttpResponseBase:
    """Find items by digest, link or real id. The search box uses POST to keep real ids out of access logs."""
    if abilities().search_table and request.POST.get("in") == "payloads":
        return table_search.in_payloads(request)
    if abilities().search_table and request.method != "POST" and not request.GET:
        return table_search.show_search(request, None)
    return _by_text(request) if request.method == "POST" else _by_digest(request)


def _by_digest(request: HttpRequest) -> HttpResponseBase:
    wanted = find.parse_query(request.GET.get("q", ""))
    found = search.by_digest(caller_of(request), wanted) if wanted else None
    if wanted and found and wanted.short:
        return _page(request, {"asked": wanted.short, "searched_for": wanted.short, "found": found, "at": found.at})
    if found and found.rows:
        return redirect("item", digest=found.rows[0].full)
    return _page(request, {"refused": NO_DIGEST}, status=400)


def _by_text(request: HttpRequest) -> HttpResponseBase:
    caller = caller_of(request)
    try:
        so_far = table_search.resumed(request) if abilities().search_table and "so_far" in request.POST else None
        findings = search.by_text(caller, request.POST.get("q", ""), so_far=so_far)
    except BadIdentifier as error:
        return _page(request, {"refused": f"This is not a digest or an operation id: {error}"}, status=400)
    except search.SearchRefused as refused:
        return _page(request, {"refused": refused}, status=refused.status)
    found, digest, removed = findings.found, findings.digest, findings.removed
    if digest and digest.short and digest.has_prefix:
        return redirect(f"{reverse('find')}?q={digest.short}")
    is_certain = digest.full if digest else len(found.rows) == 1 and not caller.missing  # a missing shard may match too
    if is_certain:
        return redirect("item", digest=found.rows[0].full)
    if found.rows:
        return _page(request, {"found": found, "at": found.at})
    if findings.in_table:
        status = 503 if findings.fault else 200
        return table_search.show_search(request, findings.in_table, fault=findings.fault, status=status)
    return _page(request, {"ended_state": removed.ended_state, "ended_at": removed.ended_at} if removed else {})


@operator_view
@accepts_filters("q")
def _page(request: PersonRequest, context: dict[str, Any], status: int = 200) -> HttpResponse:
    return page(request, "work/find", context, status=status)
