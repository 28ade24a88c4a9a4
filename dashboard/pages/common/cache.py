"""A per-process, one-second cache for page queries, keyed by tenant set.

A cached value must not depend on the user's name, roles or teams unless they are part of its key. The user's tenants
are read on every request, so a revoked permission takes effect at once.
"""

import threading
import time
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from typing import Any, cast

from fencewatch.dashboard.pages.common.context import PersonRequest
from fencewatch.dashboard.pages.common.rendering import mirror_status
from fencewatch.dashboard.people import sources
from fencewatch.dashboard.people.sessions import has_just_acted
from fencewatch.workitems.conf import options
from fencewatch.workitems.db.current_database import current_shard

_lock = threading.Lock()
_read: dict[Hashable, tuple[float, Future[Any]]] = {}  # each with a time no later than its snapshot


def cached[Found](request: PersonRequest, name: Hashable, reads: Callable[[], Found]) -> Found:
    """Return `reads()`, or its cached result if a user with the same tenants read `name` within the last second.

    Concurrent callers wait for a single query, however slow. A user who has just performed an action bypasses the
    cache, to see its effect. `request.read_at` and `request.sources` are set to the time and WAL position at which the
    result was read.
    """
    if has_just_acted(request) or not options.SHARED_SECONDS:
        return reads()
    # A user who must not read a lagging replica must not get values that others read from it either.
    name = (name, sources.allows_lag(), request.person.source and request.person.source.unfit)
    if mirror := mirror_status(request):  # a value must be from the scan that the page's banner describes
        name = (name, mirror.stamp)
    own: Future[Any] = Future()
    with _lock:
        oldest = time.monotonic() - options.SHARED_SECONDS
        for key in [key for key, (read_at, old) in _read.items() if read_at <= oldest and old.done()]:
            del _read[key]
        request.read_at, answer = _read.setdefault(
            (current_shard(), request.person.scope, name), (request.read_at, own)
        )
    if answer is own:
        try:
            own.set_result((reads(), request.person.source))
        except BaseException as error:
            own.set_exception(error)
            raise
    # Retry, because the other request's error may have been specific to its connection.
    if answer.exception():
        return reads()
    found, source = answer.result()
    if source:
        sources.note(request.sources, source)
    return cast(Found, found)
