"""Middleware that selects the shard for each request.

AccountsShard must precede the session middleware, and RouteToShard must follow authentication.
"""

import re
from collections.abc import Iterator
from typing import Any
from uuid import UUID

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
from fencewatch.dashboard.pages.common.context import PersonRequest, caller_of, operator_view
from fencewatch.dashboard.pages.common.rendering import page
from fencewatch.dashboard.people import sources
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
from fencewatch.dashboard.services import fan_out, ownership
from fencewatch.dashboard.services.database_errors import DOWN, FAULT_HEADER, PERMISSIONS_EXPIRED, RELOAD_SECONDS
from fencewatch.dashboard.services.fan_out import ShardState, shard_state_of
from fencewatch.workitems.features.cluster import availability, shards
from fencewatch.workitems.models import Batch, Erasure, Report

_MODELS: dict[str, Any] = {"batch_id": Batch, "report": Report, "erasure_id": Erasure}
_ABOUT_A_TENANT = ("erase", "place-hold", "hold", "release_hold")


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
        with fan_out.on_accounts_shard(request):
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
    found = caller_of(request).find_shard(_locator(request, match, named))
    return found or (named if named in sharding.missing else "")


def _locator(request: HttpRequest, match: ResolverMatch, named: str) -> ownership.Locator:
    if "digest" in match.kwargs:
        return ownership.of_item(match.kwargs["digest"])
    if kind := next((kind for kind in _MODELS if kind in match.kwargs), None):
        return ownership.of_row(_MODELS[kind], match.kwargs[kind])
    if match.url_name in _ABOUT_A_TENANT and re.fullmatch("[0-9a-f]{64}", tenant := request.POST.get("tenant", "")):
        return ownership.of_tenant(bytes.fromhex(tenant))
    if match.url_name == "decide" and re.fullmatch(UUIDConverter.regex, decided := request.POST.get("of", "")):
        return ownership.of_request(UUID(decided))
    return lambda _: ownership.owner_if(shards.current_shard() == named)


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
    response = page(request, "common/away", {"posted": request.method == "POST", "is_expired": is_expired}, status=503)
    response[FAULT_HEADER] = PERMISSIONS_EXPIRED.title if is_expired else "The database of this page does not answer"
    if request.method != "POST":
        response["Refresh"] = str(RELOAD_SECONDS)
    return response
