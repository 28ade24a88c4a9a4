"""Middleware that puts each request into a database.

AnyDatabase comes before the sessions, and RightDatabase after the person is known.
"""

import enum
import re
from collections.abc import Callable, Iterator
from typing import Any

from django.conf import settings
from django.db import InterfaceError, OperationalError
from django.http import (
    Http404,
    HttpRequest,
    HttpResponse,
    HttpResponseBase,
    HttpResponseRedirect,
    StreamingHttpResponse,
)
from django.urls import Resolver404, ResolverMatch, resolve
from django.urls.converters import UUIDConverter

from fencewatch.dashboard.pages.common.database_errors import DOWN, FAULT_HEADER, RELOAD_SECONDS, RIGHTS_EXPIRED
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.people import sources
from fencewatch.dashboard.people.access import PersonRequest, operator_view
from fencewatch.dashboard.routing.actions import PAGE_OF_FORM
from fencewatch.dashboard.routing.shards import IN_ONE, OF_ALL, OF_NONE, THINGS, address_in, urls_in
from fencewatch.dashboard.sharding import fan_out
from fencewatch.dashboard.sharding.request_state import Visit, shard_state_of
from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db import availability, shards
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.models import Batch, Erasure, Report
from fencewatch.workitems.queries.find import current

GetResponse = Callable[[HttpRequest], HttpResponseBase]

_MODELS: dict[str, Any] = {"batch_id": Batch, "report": Report, "erasure_id": Erasure}
_ABOUT_A_TENANT = ("erase", "place-hold")
_TENANT_IS_HERE = "SELECT FROM fencewatch.tenant WHERE lives_in IS NULL AND tenant_digest = %(digest)s"
_ITEM_IS_HERE = """
SELECT FROM fencewatch.item_key k JOIN fencewatch.tenant t USING (tenant_digest)
 WHERE t.lives_in IS NULL AND k.op_digest = %(digest)s
"""
_REQUEST_IS_HERE = """
SELECT FROM fencewatch.second_person_request r JOIN fencewatch.tenant t USING (tenant_digest)
 WHERE t.lives_in IS NULL AND r.request_id = %(id)s::uuid
"""


class _Has(enum.IntEnum):
    NOTHING = 0
    COPY = 1  # of an item whose tenant is moving
    IT = 2


class AnyDatabase:
    """People are read from the main database, or from another one while it is away."""

    def __init__(self, get_response: GetResponse) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        if not shards.is_sharded() or request.path_info == "/alive/":
            return self.get_response(request)
        path = request.path_info
        response = self._answer(request)
        if request.method == "GET" and response.get(FAULT_HEADER) == DOWN.title:
            request.path_info = path  # a database ended while it was read; the others may still answer
            vars(request).pop("urlconf", None)
            response = self._answer(request)
        return response

    def _answer(self, request: HttpRequest) -> HttpResponseBase:
        # A form waits longer: the slow database may be the only one that knows of a withdrawn right.
        grace = shards.SHORT_GRACE_SECONDS + (availability.SILENT_SECONDS if request.method == "POST" else 0)
        states, _ = metadata_sync.survey(role="accounts", with_news=False, seconds=fan_out.SECONDS, grace=grace)
        if not states:
            raise OperationalError("no database answers")
        request.visit = visit = Visit(states=states)  # type: ignore[attr-defined]
        with shards.watched(visit.newest):
            return self.get_response(request)


class RightDatabase:
    """Runs a view in the database that its address names, or that has the thing which it is about."""

    def __init__(self, get_response: GetResponse) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        visit = shard_state_of(request)
        if visit is None:
            return self.get_response(request)
        named, path = parts.groups() if (parts := IN_ONE.fullmatch(request.path_info)) else ("", request.path_info)
        if named and named not in shards.names():
            raise Http404
        try:
            match = resolve(path, settings.ROOT_URLCONF)
        except Resolver404:
            return self.get_response(request)
        name, request.path_info = match.url_name or "", path
        visit.tabs = _tabs(request, match)
        if name in OF_NONE or (name in OF_ALL and not named):
            return self.get_response(request)
        is_thing = not THINGS.isdisjoint(match.kwargs)
        if not named and not is_thing:
            if visit.tabs and request.method == "GET" and request.user.is_authenticated:
                return HttpResponseRedirect(dict(visit.tabs)[shards.current_shard()])  # so that its updates stay there
            named = shards.MAIN  # the address is from the time when that was the only database
        visit.only = (
            _choose(request, visit, match, named) if request.user.is_authenticated else named or shards.current_shard()
        )
        if not visit.only or visit.only in visit.missing or availability.is_unreachable(visit.only):
            if not request.user.is_authenticated:
                return HttpResponse(f"{DOWN.title}\n", status=503, content_type="text/plain; charset=utf-8")
            with shards.watched(next(iter(visit.to_decide), shards.current_shard())):
                return _not_now(request)
        sources.follow(named, to=visit.only)
        request.urlconf = urls_in(visit.only, also=name)
        request.path_info = path if is_thing else f"/in/{visit.only}{path}"
        with shards.watched(visit.only):
            response = self.get_response(request)
        if isinstance(response, StreamingHttpResponse):
            response.streaming_content = _sent_from(visit.only, iter(response))
        return response

    def process_exception(self, request: HttpRequest, exception: Exception) -> None:
        if shard_state_of(request) and isinstance(exception, OperationalError | InterfaceError):
            availability.start_probe(shards.current_shard(), lost_connection=True)


def _sent_from(database: str, content: Iterator[bytes]) -> Iterator[bytes]:
    """A file is read while it is sent, after its view has ended."""
    while True:
        with shards.watched(database):
            part = next(content, None)
        if part is None:
            return
        yield part


def _choose(request: HttpRequest, visit: Visit, match: ResolverMatch, named: str) -> str:
    """The database for this request. Empty: it may be one of those that are missing."""
    tenant = request.POST.get("tenant", "") if match.url_name in _ABOUT_A_TENANT else ""
    decided = request.POST.get("of", "") if match.url_name == "decide" else ""

    def has(own: PersonRequest) -> _Has:
        if "digest" in match.kwargs:
            digest = current(own.person.scope, match.kwargs["digest"])
            if digest is None:
                return _Has.NOTHING
            return _Has.IT if fetch_all(_ITEM_IS_HERE, {"digest": digest}, using=DASHBOARD) else _Has.COPY
        if kind := next((kind for kind in _MODELS if kind in match.kwargs), None):
            is_here = _MODELS[kind].objects.filter(pk=match.kwargs[kind]).exists()
        elif re.fullmatch("[0-9a-f]{64}", tenant):
            is_here = bool(fetch_all(_TENANT_IS_HERE, {"digest": bytes.fromhex(tenant)}, using=DASHBOARD))
        elif re.fullmatch(UUIDConverter.regex, decided):
            is_here = bool(fetch_all(_REQUEST_IS_HERE, {"id": decided}, using=DASHBOARD))
        else:
            is_here = shards.current_shard() == named
        return _Has.IT if is_here else _Has.NOTHING

    found = fan_out.ask_as_person(request, visit, has, grace=shards.SHORT_GRACE_SECONDS, suffices=_Has.IT.__eq__)
    best = max(found, key=found.__getitem__, default="")
    if found.get(best) is _Has.IT or not visit.missing:
        return best
    return named if named in visit.missing else ""


def _tabs(request: HttpRequest, match: ResolverMatch) -> list[tuple[str, str]]:
    """This page in each database, if it is one that each has."""
    name = match.url_name or ""
    is_form = name in PAGE_OF_FORM and name != "reports"
    if match.kwargs or is_form or name in OF_NONE | {"find", "batch-new", "metrics"}:
        return []
    query = request.GET.copy()
    query.pop("cursor", None)
    names = ("", *shards.names()) if name in OF_ALL else shards.names()
    return [(one, f"{address_in(one, name)}?{query.urlencode()}".rstrip("?")) for one in names]


@operator_view
def _not_now(request: PersonRequest) -> HttpResponse:
    visit = shard_state_of(request)
    causes = {why for name, why in visit.missing.items() if visit.only in ("", name)} if visit else set()
    is_expired = causes == {"expired"}
    response = page(request, "away", {"posted": request.method == "POST", "is_expired": is_expired}, status=503)
    response[FAULT_HEADER] = RIGHTS_EXPIRED.title if is_expired else "The database of this page does not answer"
    if request.method != "POST":
        response["Refresh"] = str(RELOAD_SECONDS)
    return response
