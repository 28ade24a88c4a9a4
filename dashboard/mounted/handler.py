"""The mounted dashboard's own request handler: its middleware, its URLconf and its error pages."""

from collections.abc import Callable
from typing import Any

from django.core.exceptions import BadRequest, PermissionDenied, SuspiciousOperation
from django.core.handlers.base import BaseHandler
from django.core.signals import got_request_exception
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseBase
from django.http.multipartparser import MultiPartParserError
from django.urls import ResolverMatch
from django.utils.log import log_response
from django_htmx.middleware import HtmxMiddleware

from fencewatch.dashboard.middleware import MethodNotAllowed, NoStore, SlowQueries
from fencewatch.dashboard.middleware.access import RouteAccess
from fencewatch.dashboard.middleware.api import ApiRequests
from fencewatch.dashboard.middleware.large_forms import LargeFormsNeedSignIn
from fencewatch.dashboard.middleware.mirror import NotOnMirror
from fencewatch.dashboard.middleware.replicas import ReplicaPositions
from fencewatch.dashboard.middleware.shard_routing import AccountsShard, RouteToShard
from fencewatch.dashboard.middleware.time_zone import ViewerZone
from fencewatch.dashboard.mounted.middleware import AppendSlash, Csrf, HostUsers, Messages
from fencewatch.dashboard.pages.common.rendering import forbidden, missing
from fencewatch.dashboard.pages.status.errors import server_error
from fencewatch.dashboard.routing.shards import root_urlconf

type View = Callable[[HttpRequest], HttpResponseBase]

# In the order of MIDDLEWARE in dashboard/settings.py.
MIDDLEWARE: tuple[Any, ...] = (
    NoStore,
    ApiRequests,
    ViewerZone,
    AccountsShard,
    AppendSlash,
    LargeFormsNeedSignIn,
    Csrf,
    HostUsers,
    Messages,
    HtmxMiddleware,
    RouteAccess,
    ReplicaPositions,
    RouteToShard,
    NotOnMirror,
    SlowQueries,
    MethodNotAllowed,
)


class Handler(BaseHandler):
    """Django's handler, without the settings MIDDLEWARE, ROOT_URLCONF, ATOMIC_REQUESTS and DEBUG."""

    def __init__(self) -> None:
        self._view_middleware: list[Any] = []
        self._template_response_middleware: list[Any] = []
        self._exception_middleware: list[Any] = []
        self.answer = _with_error_pages(self._get_response)  # type: ignore[attr-defined]
        for kind in reversed(MIDDLEWARE):
            middleware = kind(self.answer)
            if hasattr(middleware, "process_view"):
                self._view_middleware.insert(0, middleware.process_view)
            if hasattr(middleware, "process_exception"):
                self._exception_middleware.append(middleware.process_exception)
            self.answer = _with_error_pages(middleware)

    def resolve_request(self, request: HttpRequest) -> ResolverMatch:
        vars(request).setdefault("urlconf", root_urlconf())
        return super().resolve_request(request)

    def make_view_atomic(self, view: Any) -> Any:
        return view


def _with_error_pages(view: View) -> View:
    def inner(request: HttpRequest) -> HttpResponseBase:
        try:
            return view(request)
        except Http404:
            return missing(request)
        except PermissionDenied as error:
            return forbidden(request, error)
        except BadRequest, MultiPartParserError, SuspiciousOperation:
            request._mark_post_parse_error()  # type: ignore[attr-defined]  # or the next reader of POST fails again
            text = "Nothing was done. The request is malformed, or too large for this server.\n"
            return HttpResponse(text, "text/plain; charset=utf-8", status=400)
        except Exception as error:  # noqa: BLE001
            got_request_exception.send(sender=None, request=request)
            response = server_error(request)
            log_response(
                "%s: %s", response.reason_phrase, request.path, response=response, request=request, exception=error
            )
            return response

    return inner
