"""The Prometheus endpoint `/metrics`. It authenticates with a bearer token instead of a session."""

import secrets
import time
from threading import Lock

from django.db import DatabaseError, InterfaceError
from django.http import Http404, HttpRequest, HttpResponse
from django.views.decorators.http import require_safe

from fencewatch.dashboard.people import high_water
from fencewatch.dashboard.services.database_errors import UNKNOWN_PROBLEM, database_problem
from fencewatch.workitems.conf import options
from fencewatch.workitems.db.current_database import current_shard
from fencewatch.workitems.features.alerting.metrics.exposition import CONTENT_TYPE, exposition

CACHE_SECONDS = 5


class _Cache:
    """A five-second cache of each shard's metrics response. Failures are cached too."""

    def __init__(self) -> None:
        self._locks: dict[str, Lock] = {}
        self._last: dict[str, tuple[int, str, float]] = {}

    def answer(self) -> tuple[int, str]:
        """Return the HTTP status and body of the current shard's metrics. Concurrent callers share one query."""
        name = current_shard()
        with self._locks.setdefault(name, Lock()):
            status, body, until = self._last.get(name, (0, "", 0.0))
            if time.monotonic() >= until:
                status, body = _collect()
                self._last[name] = (status, body, time.monotonic() + CACHE_SECONDS)
            return status, body

    def forget(self) -> None:
        """Clear the cache."""
        self._last.clear()


def _collect() -> tuple[int, str]:
    try:
        high_water.compare()
        return 200, exposition()
    except (DatabaseError, InterfaceError) as error:
        return 503, f"{(database_problem(error) or UNKNOWN_PROBLEM).title}.\n"


kept = _Cache()


@require_safe
def metrics(request: HttpRequest) -> HttpResponse:
    """Serve the metrics, summed over all tenants. Respond with 404 if no token is configured and 401 for a wrong one."""
    if not options.METRICS_TOKEN:
        raise Http404
    scheme, _, given = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() != "bearer" or not secrets.compare_digest(given.encode(), options.METRICS_TOKEN.encode()):
        return HttpResponse(status=401, headers={"WWW-Authenticate": "Bearer"}, content_type="text/plain")
    status, body = kept.answer()
    return HttpResponse(body, status=status, content_type=CONTENT_TYPE)
