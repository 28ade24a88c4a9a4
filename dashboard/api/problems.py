"""Error responses of the HTTP API, as `application/problem+json` (RFC 9457)."""

import logging
from collections.abc import Collection, Mapping
from http import HTTPStatus
from typing import Any

from django.core.exceptions import SuspiciousOperation
from django.core.signals import got_request_exception
from django.http import HttpRequest, HttpResponse, JsonResponse
from ninja.errors import ValidationError

from fencewatch.dashboard.people.access import Busy, TooSlow
from fencewatch.dashboard.services import database_errors
from fencewatch.dashboard.services.caller import NotAdmitted, ShardsMissing
from fencewatch.workitems.queries.common.cursors import BadCursor
from fencewatch.workitems.queries.common.scope import BadFilter

log = logging.getLogger(__name__)

MEDIA_TYPE = "application/problem+json"
RETRY_SECONDS = 2
_ERRORS_SHOWN = 20
_DATABASE_CODES = {
    database_errors.TOO_SLOW: "too_slow",
    database_errors.PERMISSIONS_EXPIRED: "permissions_expired",
    database_errors.USERS_UNREADABLE: "users_unreadable",
}


class Problem(Exception):
    """An error that an endpoint raises. `code` is stable, `detail` is for people, and `more` adds members."""

    def __init__(
        self, status: int, code: str, detail: str, *, headers: Mapping[str, str] | None = None, **more: Any
    ) -> None:
        super().__init__(code)
        self.status, self.code, self.detail, self.headers, self.more = status, code, detail, dict(headers or {}), more

    def response(self) -> HttpResponse:
        """Return the problem as a response. Every 503 says when to try again."""
        body = {"type": "about:blank", "title": HTTPStatus(self.status).phrase, "status": self.status}
        retry = {"Retry-After": str(RETRY_SECONDS)} if self.status == 503 else {}
        return JsonResponse(
            body | {"code": self.code, "detail": self.detail} | self.more,
            status=self.status,
            content_type=MEDIA_TYPE,
            headers={"Cache-Control": "no-store"} | retry | self.headers,
        )


def invalid(*errors: tuple[str, str]) -> Problem:
    """Return the problem for input that breaks the schema. Each error is a place, as `body.reason`, and a message."""
    shown = [{"at": at[:200], "message": message} for at, message in errors[:_ERRORS_SHOWN]]
    return Problem(422, "invalid_request", f"{shown[0]['at']}: {shown[0]['message']}", errors=shown)


def shard_down(names: Collection[str]) -> Problem:
    """Return the problem for a request that needs shards which do not answer."""
    detail = f"Nothing was done, because this may be in a database that does not answer: {', '.join(names)}."
    return Problem(503, "shard_down", detail, missing_shards=list(names))


def of_status(status: int) -> Problem:
    """Return the problem for an error of which only the status is known."""
    if status == 404:
        return Problem(404, "no_such_path", "There is no such path. /api/v1/openapi.json lists all.")
    if status == 503:
        return Problem(503, "database_down", f"{database_errors.DOWN.title}. Try again in a few seconds.")
    if status >= 500:
        return Problem(500, "internal_error", "Something went wrong. The dashboard's log has the details.")
    return Problem(400, "bad_request", "The request is malformed. Check its Host header and its query.")


def of_exception(request: HttpRequest, error: Exception) -> Problem:
    """Return the problem for an exception. Log it if it is unexpected."""
    if isinstance(error, Problem):
        return error
    if isinstance(error, ValidationError):
        return invalid(*((_place(one["loc"]), one["msg"]) for one in error.errors))
    if isinstance(error, BadCursor | BadFilter):
        code = "bad_cursor" if isinstance(error, BadCursor) else "bad_filter"
        return Problem(422, code, str(error)[:1].upper() + str(error)[1:])
    if isinstance(error, NotAdmitted):
        return Problem(403, "not_permitted", str(error))
    if isinstance(error, ShardsMissing):
        return shard_down(error.faults)
    if isinstance(error, TooSlow):
        return Problem(503, "busy" if isinstance(error, Busy) else "too_slow", str(error))
    if isinstance(error, SuspiciousOperation):
        return of_status(400)
    if fault := database_errors.database_problem(error):
        log.warning("%s: %s", fault.title, type(error).__name__)
        return Problem(503, _DATABASE_CODES.get(fault, "database_down"), f"{fault.title}. {fault.meanwhile}")
    log.error("a request to the HTTP API failed", exc_info=error)
    got_request_exception.send(sender=None, request=request)
    return of_status(500)


def _place(location: tuple[str | int, ...]) -> str:
    # django-ninja puts the name of the endpoint's argument between `body` and the member.
    return ".".join(map(str, location[:1] + location[2:] if location[0] == "body" else location))
