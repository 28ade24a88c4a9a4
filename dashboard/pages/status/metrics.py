"""The address `/metrics`, for Prometheus. It has a token of its own, and neither a session nor a person."""

import secrets
import time
from threading import Lock

from django.conf import settings
from django.db import DatabaseError, InterfaceError
from django.http import Http404, HttpRequest, HttpResponse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.pages.common.database_errors import UNKNOWN_FAULT, database_fault
from fencewatch.dashboard.people import high_water
from fencewatch.workitems.alerting.metrics.exposition import CONTENT_TYPE, exposition
from fencewatch.workitems.db import shards

KEPT_SECONDS = 5


class _Kept:
    """The last answer of each database. However many ask, a process asks it once in five seconds, also if it fails."""

    def __init__(self) -> None:
        self._locks: dict[str, Lock] = {}
        self._last: dict[str, tuple[int, str, float]] = {}

    def answer(self) -> tuple[int, str]:
        """The status and the text. Whoever asks while the numbers are read waits for them."""
        name = shards.current_shard()
        with self._locks.setdefault(name, Lock()):
            status, body, until = self._last.get(name, (0, "", 0.0))
            if time.monotonic() >= until:
                status, body = _answer()
                self._last[name] = (status, body, time.monotonic() + KEPT_SECONDS)
            return status, body

    def forget(self) -> None:
        """Read the numbers again for the next request."""
        self._last.clear()


def _answer() -> tuple[int, str]:
    try:
        high_water.compare()
        return 200, exposition()
    except (DatabaseError, InterfaceError) as error:
        return 503, f"{(database_fault(error) or UNKNOWN_FAULT).title}.\n"


kept = _Kept()


@require_safe
def metrics(request: HttpRequest) -> HttpResponse:
    """The numbers of all tenants together. 404 without a token in the settings, 401 without this token in the request."""
    if not settings.METRICS_TOKEN:
        raise Http404
    scheme, _, given = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() != "bearer" or not secrets.compare_digest(given.encode(), settings.METRICS_TOKEN.encode()):
        return HttpResponse(status=401, headers={"WWW-Authenticate": "Bearer"}, content_type="text/plain")
    status, body = kept.answer()
    return HttpResponse(body, status=status, content_type=CONTENT_TYPE)
