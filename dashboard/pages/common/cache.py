"""What many people look at is read once for all who see the same tenants, and used for a second.

Each process has its own memory. Nothing in it may depend on a person's name, roles or teams, unless its name says so.
Which tenants a person sees is read for each request, so a withdrawn right counts at once.
"""

import threading
import time
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from typing import Any, cast

from django.conf import settings

from fencewatch.dashboard.people import sources
from fencewatch.dashboard.people.access import PersonRequest
from fencewatch.dashboard.people.sessions import has_just_acted
from fencewatch.workitems.db import shards

_lock = threading.Lock()
_read: dict[Hashable, tuple[float, Future[Any]]] = {}  # each with the time before its snapshot was taken


def shared[Found](request: PersonRequest, name: Hashable, reads: Callable[[], Found]) -> Found:
    """What `reads` returns now, or returned for the same name and tenants within the last second.

    If somebody else is reading it, this waits for that answer, however slow the database is. People who have just acted
    read for themselves, so that they see what they did. `request.read_at` says how old the answer is, and
    `request.sources` up to which position it was read.
    """
    if has_just_acted(request) or not settings.SHARED_SECONDS:
        return reads()
    # Who may not read a replica that lags gets nothing that others have read there.
    name = (name, sources.allows_lag(), request.person.source and request.person.source.unfit)
    own: Future[Any] = Future()
    with _lock:
        oldest = time.monotonic() - settings.SHARED_SECONDS
        for key in [key for key, (read_at, old) in _read.items() if read_at <= oldest and old.done()]:
            del _read[key]
        request.read_at, answer = _read.setdefault(
            (shards.current_shard(), request.person.scope, name), (request.read_at, own)
        )
    if answer is own:
        try:
            own.set_result((reads(), request.person.source))
        except BaseException as error:
            own.set_exception(error)
            raise
    # Another request's error may be about its own connection.
    if answer.exception():
        return reads()
    found, source = answer.result()
    if source:
        sources.note(request.sources, source)
    return cast(Found, found)
