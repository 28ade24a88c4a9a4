"""The boundary between a host project and the dashboard, which gets a copy of the request and a part of the session.

Within `_inside`, URLs, language, time zone, options and database aliases are the dashboard's. The host's user and
session are read before it and written after it, so that none of the host's code runs there.
"""

import contextlib
import copy
import datetime
import functools
import mimetypes
import re
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractContextManager
from typing import Any
from uuid import uuid4

from asgiref.sync import sync_to_async
from django.conf import settings
from django.contrib.auth import SESSION_KEY, logout
from django.contrib.auth.models import AnonymousUser
from django.core.handlers.asgi import ASGIRequest
from django.http import HttpRequest, HttpResponse, HttpResponseBase, StreamingHttpResponse
from django.shortcuts import resolve_url
from django.urls import get_script_prefix, get_urlconf, set_script_prefix, set_urlconf
from django.utils import timezone, translation
from structlog.contextvars import bind_contextvars

from fencewatch.dashboard.mounted.handler import Handler
from fencewatch.dashboard.pages.common.uploads import AnonymousFileUploadHandler
from fencewatch.dashboard.people.sign_in_flow import PROOF
from fencewatch.dashboard.routing.shards import root_urlconf
from fencewatch.dashboard.templating import static
from fencewatch.workitems.conf.mount import Mount
from fencewatch.workitems.db import own_connections
from fencewatch.workitems.features.accounts.host_users import HostUser

SESSION_PART = "fencewatch"  # the key in the host's session
HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; connect-src 'self';"
        " form-action 'self'; frame-ancestors 'none'; base-uri 'none'"
    ),
    "Content-Language": "en-gb",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
}
_STATIC = re.compile(r"static/([0-9a-f]{12})/(.+)")
_OF_HOST = ("current_app", "csrf_processing_done", "_messages", "_cached_user", "_acached_user", "auser", "htmx")
_TYPES = {"css": "text/css; charset=utf-8", "js": "text/javascript; charset=utf-8", "woff2": "font/woff2"}
_handler = Handler().answer

type Inside = Callable[[], AbstractContextManager[None]]


def answer(request: HttpRequest, *, mount: Mount, path: str, signed_in_at_key: str) -> HttpResponseBase:
    """Answer the host project's request for `path`, the part of its URL after the mount point."""
    inside = functools.partial(_inside, mount, request.path.removesuffix(path))
    if request.method in ("GET", "HEAD") and (asked := _STATIC.fullmatch(path)):
        with inside():
            if asked[2] in static.files():
                return _with_headers(_static_file(*asked.groups()))
    own = _own_request(request, path)
    before: dict[str, Any] = {}
    if not path.startswith("api/"):  # the API takes no session
        own.host_user, before = _host_user(request.user), request.session.get(SESSION_PART, {})
        own.session = copy.deepcopy(before)
        # Middleware for impersonation replaces `request.user`, and that user has not signed in.
        is_own_session = own.host_user and own.host_user.host_id == request.session.get(SESSION_KEY)
        if is_own_session and (at := request.session.get(signed_in_at_key)):
            own.session[PROOF] = {"method": "host", "at": at}
    bind_contextvars(request_id=str(uuid4()))  # for the audit log, which must not take an id from a header
    with inside():
        response = _handler(own)
    own.session.pop(PROOF, None)
    if getattr(own, "ends_host_session", False):
        logout(request)
    elif own.session != before:
        request.session[SESSION_PART] = own.session
    if isinstance(response, StreamingHttpResponse):
        _stream(response, inside, is_async=isinstance(request, ASGIRequest))
    response._resource_closers.append(own.close)  # type: ignore[attr-defined]  # its uploads
    return _with_headers(response)


@contextlib.contextmanager
def _inside(mount: Mount, prefix: str) -> Iterator[None]:
    of_host = get_script_prefix(), get_urlconf()
    set_script_prefix(prefix)
    set_urlconf(root_urlconf())
    try:
        with own_connections.using(mount), translation.override("en-gb"), timezone.override(datetime.UTC):
            yield
    finally:
        set_script_prefix(of_host[0])
        set_urlconf(of_host[1])


def _own_request(request: HttpRequest, path: str) -> Any:
    own: Any = copy.copy(request)
    for name in _OF_HOST:
        vars(own).pop(name, None)
    own.META, own.path_info, own.urlconf, own.resolver_match = dict(request.META), f"/{path}", root_urlconf(), None
    own.user, own.host_user, own.session = AnonymousUser(), None, {}
    own.host_sign_in = resolve_url(settings.LOGIN_URL)
    if not hasattr(own, "_files"):  # unless the host's middleware has read the form
        own.upload_handlers = [AnonymousFileUploadHandler(own)]
    return own


def _host_user(user: Any) -> HostUser | None:
    if not user.is_authenticated or not user.is_active:
        return None
    return HostUser(host_id=str(user.pk), name=str(user.get_username()), password=user.password or "", is_active=True)


def _static_file(version: str, name: str) -> HttpResponse:
    kind = _TYPES.get(name.rpartition(".")[2]) or mimetypes.guess_type(name)[0] or "text/plain; charset=utf-8"
    # During a deployment, a page of another release asks with its own version. That answer must not be kept.
    lifetime = "public, max-age=31536000, immutable" if version == static.version() else "no-store"
    return HttpResponse(static.files()[name], kind, headers={"Cache-Control": lifetime})


def _with_headers(response: HttpResponseBase) -> HttpResponseBase:
    for name, value in HEADERS.items():
        response.setdefault(name, value)
    # Django's CSP middleware and django-csp keep a policy that is set, but would add the host's report-only one.
    vars(response).update(_csp_ro_config={}, _csp_exempt_ro=True)
    return response


def _stream(response: StreamingHttpResponse, inside: Inside, *, is_async: bool) -> None:
    """Make a streaming response produce each part inside the dashboard. The server reads it after the view has returned."""
    parts, closers = iter(response), list(response._resource_closers)  # type: ignore[attr-defined]

    def following() -> bytes | None:
        with inside():
            return next(parts, None)

    async def without_blocking() -> AsyncIterator[bytes]:  # Django would read a plain iterator whole into memory
        while (part := await sync_to_async(following)()) is not None:
            yield part

    def close() -> None:
        with inside():
            for closer in reversed(closers):
                closer()

    response.streaming_content = without_blocking() if is_async else iter(following, None)
    response._resource_closers = [close]  # type: ignore[attr-defined]
