"""Middleware that selects the shard for each request.

AccountsShard must precede the session middleware, and RouteToShard must follow authentication.
"""

import re
from collections.abc import Iterator
from typing import Any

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

from fencewatch.dashboard.middleware import Middleware
from fencewatch.dashboard.pages.common.database_errors import DOWN, FAULT_HEADER, PERMISSIONS_EXPIRED, RELOAD_SECONDS
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.people import sources
from fencewatch.dashboard.people.access import PersonRequest, operator_view
from fencewatch.dashboard.routing.actions import PAGE_OF_FORM
from fencewatch.dashboard.routing.shards import (
    CROSS_SHARD_ROUTES,
    OBJECT_KEYS,
    SHARD_PATH,
    UNSHARDED_ROUTES,
    root_urlconf,
    shard_url,
    shard_urlconf,
)
from fencewatch.dashboard.sharding import fan_out
from fencewatch.dashboard.sharding.ownership import Holds, holds_item
from fencewatch.dashboard.sharding.request_state import ShardState, shard_state_of
from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db import availability, shards
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.models import Batch, Erasure, Report

_MODELS: dict[str, Any] = {"batch_id": Batch, "report": Report, "erasure_id": Erasure}
_ABOUT_A_TENANT = ("erase", "place-hold")
_TENANT_IS_HERE = "SELECT FROM fencewatch.tenant WHERE lives_in IS NULL AND tenant_digest = %(digest)s"
_REQUEST_IS_HERE = """
SELECT FROM fencewatch.second_person_request r JOIN fencewatch.tenant t USING (tenant_digest)
 WHERE t.lives_in IS NULL AND r.request_id = %(id)s::uuid
"""


class AccountsShard(Middleware):
    """Middleware that selects the shard from which user accounts are read: the most up-to-date reachable one."""

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        if not shards.is_sharded() or request.path_info == "/alive/":
            return self.get_response(request)
        path = request.path_info
        response = self._answer(request)
        if request.method == "GET" and response.get(FAULT_HEADER) == DOWN.title:
            request.path_info = path  # a shard went down during the request; retry on the others
            vars(request).pop("urlconf", None)
            response = self._answer(request)
        return response

    def _answer(self, request: HttpRequest) -> HttpResponseBase:
        # A POST waits longer, because the slow shard may be the only one that knows of a revoked permission.
        grace = shards.SHORT_GRACE_SECONDS + (availability.SILENT_SECONDS if request.method == "POST" else 0)
        states, _ = metadata_sync.survey(role="accounts", with_news=False, seconds=fan_out.SECONDS, grace=grace)
        if not states:
            raise OperationalError("no database answers")
        request.sharding = sharding = ShardState(states=states)  # type: ignore[attr-defined]
        with shards.watched(sharding.newest):
            return self.get_response(request)


class RouteToShard(Middleware):
    """Middleware that runs a view on the shard named in its URL, or on the shard that holds the requested object."""

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        sharding = shard_state_of(request)
        if sharding is None:
            return self.get_response(request)
        named, path = parts.groups() if (parts := SHARD_PATH.fullmatch(request.path_info)) else ("", request.path_info)
        if named and named not in shards.names():
            raise Http404
        try:
            match = resolve(path, root_urlconf())
        except Resolver404:
            return self.get_response(request)
        if str(match.url_name).startswith("api-"):  # it finds its own shard, once it knows the token's user
            return self.get_response(request)
        name, request.path_info = match.url_name or "", path
        sharding.tabs = _tabs(request, match)
        if name in UNSHARDED_ROUTES or (name in CROSS_SHARD_ROUTES and not named):
            return self.get_response(request)
        names_object = not OBJECT_KEYS.isdisjoint(match.kwargs)
        if not named and not names_object:
            if sharding.tabs and request.method == "GET" and request.user.is_authenticated:
                return HttpResponseRedirect(
                    dict(sharding.tabs)[shards.current_shard()]
                )  # pins later polls to this shard
            named = shards.MAIN  # a URL without a shard dates from before sharding
        sharding.only = (
            _choose(request, sharding, match, named)
            if request.user.is_authenticated
            else named or shards.current_shard()
        )
        if not sharding.only or sharding.only in sharding.missing or availability.is_unreachable(sharding.only):
            if not request.user.is_authenticated:
                return HttpResponse(f"{DOWN.title}\n", status=503, content_type="text/plain; charset=utf-8")
            with shards.watched(next(iter(sharding.to_decide), shards.current_shard())):
                return _shard_unavailable(request)
        sources.follow(named, to=sharding.only)
        request.urlconf = shard_urlconf(sharding.only, also=name)
        request.path_info = path if names_object else f"/in/{sharding.only}{path}"
        with shards.watched(sharding.only):
            response = self.get_response(request)
        if isinstance(response, StreamingHttpResponse):
            response.streaming_content = _stream_from(sharding.only, iter(response))
        return response

    def process_exception(self, request: HttpRequest, exception: Exception) -> None:
        if shard_state_of(request) and isinstance(exception, OperationalError | InterfaceError):
            availability.start_probe(shards.current_shard(), lost_connection=True)


def _stream_from(database: str, content: Iterator[bytes]) -> Iterator[bytes]:
    """Keep the shard selected while a streaming response is read, which happens after the view has returned."""
    while True:
        with shards.watched(database):
            part = next(content, None)
        if part is None:
            return
        yield part


def _choose(request: HttpRequest, sharding: ShardState, match: ResolverMatch, named: str) -> str:
    """Return the shard that should handle this request: usually the one that holds the object that it refers to.

    Return "" if that object, such as an item or a tenant, may be on a shard that is unavailable.
    """
    tenant = request.POST.get("tenant", "") if match.url_name in _ABOUT_A_TENANT else ""
    decided = request.POST.get("of", "") if match.url_name == "decide" else ""

    def has(own: PersonRequest) -> Holds:
        if "digest" in match.kwargs:
            return holds_item(own.person.scope, match.kwargs["digest"])
        if kind := next((kind for kind in _MODELS if kind in match.kwargs), None):
            is_here = _MODELS[kind].objects.filter(pk=match.kwargs[kind]).exists()
        elif re.fullmatch("[0-9a-f]{64}", tenant):
            is_here = bool(fetch_all(_TENANT_IS_HERE, {"digest": bytes.fromhex(tenant)}, using=DASHBOARD))
        elif re.fullmatch(UUIDConverter.regex, decided):
            is_here = bool(fetch_all(_REQUEST_IS_HERE, {"id": decided}, using=DASHBOARD))
        else:
            is_here = shards.current_shard() == named
        return Holds.OWNER if is_here else Holds.NOTHING

    found = fan_out.query_shards(request, sharding, has, grace=shards.SHORT_GRACE_SECONDS, suffices=Holds.OWNER.__eq__)
    best = max(found, key=found.__getitem__, default="")
    if found.get(best) is Holds.OWNER or not sharding.missing:
        return best
    return named if named in sharding.missing else ""


def _tabs(request: HttpRequest, match: ResolverMatch) -> list[tuple[str, str]]:
    """Return (shard, URL) pairs for the tabs that show the requested page on each shard, or [] if it has no tabs."""
    name = match.url_name or ""
    is_form = name in PAGE_OF_FORM and name != "reports"
    if match.kwargs or is_form or name in UNSHARDED_ROUTES | {"find", "export-ids", "batch-new", "metrics"}:
        return []
    query = request.GET.copy()
    query.pop("cursor", None)
    names = ("", *shards.names()) if name in CROSS_SHARD_ROUTES else shards.names()
    return [(one, f"{shard_url(one, name)}?{query.urlencode()}".rstrip("?")) for one in names]


@operator_view
def _shard_unavailable(request: PersonRequest) -> HttpResponse:
    sharding = shard_state_of(request)
    causes = {why for name, why in sharding.missing.items() if sharding.only in ("", name)} if sharding else set()
    is_expired = causes == {"expired"}
    response = page(request, "away", {"posted": request.method == "POST", "is_expired": is_expired}, status=503)
    response[FAULT_HEADER] = PERMISSIONS_EXPIRED.title if is_expired else "The database of this page does not answer"
    if request.method != "POST":
        response["Refresh"] = str(RELOAD_SECONDS)
    return response
