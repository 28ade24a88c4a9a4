"""With several databases: the one that has a producer's token, and takes its messages.

Only the name of that database is remembered. It checks the token for each request, so a revoked one ends at once.
"""

import hashlib
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from threading import BoundedSemaphore

from django.conf import settings
from django.db import connections

from fencewatch.workitems.db import availability, shards
from fencewatch.workitems.messages.http.producers import Producer, producer_of
from fencewatch.workitems.messages.intake import Moved, Unavailable

LOOK_SECONDS, STORE_SECONDS, HAND_OVER_SECONDS = 2.0, 20.0, 5.0
AGAIN_SECONDS = 0.2

_last_seen: dict[bytes, str] = {}  # by the hash of a token that was valid
_may_wait = BoundedSemaphore(max(1, settings.WEB_THREADS // 2))  # the other threads are for the other tenants


def find(token: str) -> tuple[Producer | None, str]:
    """The producer with this token, and the database of its tenant.

    Raises: Moved during a hand-over. Unavailable if the token may be in a database that does not answer.
    """
    key = hashlib.sha256(token.encode(errors="replace")).digest()
    known = [[_last_seen[key]]] if _last_seen.get(key) in shards.names() else []
    missing: set[str] = set()
    # All are asked twice, since the token may have moved between the answers of two databases.
    for among in (*known, shards.names(), shards.names()):
        answers = _ask(partial(_look, token), among=set(among) - missing, seconds=LOOK_SECONDS)
        missing |= set(among) - answers.keys()
        for name, (producer, home) in answers.items():
            if home == name:
                _last_seen[key] = name
                return producer, name
    # A copy of the token in another database proves nothing: it may have been revoked where the tenant lives.
    if {home for _, home in answers.values() if home} & answers.keys():
        raise Moved
    if missing or any(home for _, home in answers.values()):
        raise Unavailable
    return None, ""


def at[Found](name: str, call: Callable[[], Found]) -> Found:
    """Call a function inside this database. Raises: Unavailable."""
    answers = _ask(call, among=[name], seconds=STORE_SECONDS)
    if name not in answers:
        raise Unavailable
    return answers[name]


def after_hand_over[Found](call: Callable[[], Found]) -> Found:
    """Call a function, and again for some seconds while it raises Moved."""
    try:
        return call()
    except Moved:
        if not _may_wait.acquire(blocking=False):
            raise
    try:
        until = time.monotonic() + HAND_OVER_SECONDS
        while time.monotonic() < until:
            time.sleep(AGAIN_SECONDS)
            with suppress(Moved):
                return call()
        raise Unavailable
    finally:
        _may_wait.release()


def _ask[Found](call: Callable[[], Found], *, among: Iterable[str], seconds: float) -> dict[str, Found]:
    return shards.query_each(
        call, seconds=seconds, among=[name for name in among if not availability.is_suspect(name)]
    ).found


def _look(token: str) -> tuple[Producer | None, str | None]:
    producer = producer_of(token)
    if producer is None:
        return None, None
    with connections["intake"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.database_of(%s)", [producer.tenant_id])
        return producer, cursor.fetchone()[0]
