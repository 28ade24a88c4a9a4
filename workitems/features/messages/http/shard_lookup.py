"""Shard routing for the HTTP intake: finds the shard that holds a producer's token and stores its messages.

Only the shard's name is cached. The shard checks the token on every request, so revocation is immediate.
"""

import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from threading import BoundedSemaphore

from django.conf import settings

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.cluster import availability, shards
from fencewatch.workitems.features.messages.http.producers import Producer, producer_of, token_hash
from fencewatch.workitems.features.messages.intake import Moved, Unavailable

LOOKUP_SECONDS, STORE_SECONDS, HAND_OVER_SECONDS = 2.0, 20.0, 5.0
AGAIN_SECONDS = 0.2

_last_seen: dict[bytes, str] = {}  # the shard's name, by the hash of a token that was valid
_may_wait = BoundedSemaphore(max(1, settings.WEB_THREADS // 2))  # leaves half of the threads to other tenants


def find(token: str) -> tuple[Producer | None, str]:
    """Return the producer that owns this token (None if it is invalid), and the shard of its tenant.

    Raises Moved while the tenant is moving between shards, or Unavailable if the token may be on an unreachable shard.
    """
    key = token_hash(token)
    known = [[_last_seen[key]]] if _last_seen.get(key) in shards.names() else []
    missing: set[str] = set()
    # Query all shards twice, because the token may move between two shards' responses.
    for among in (*known, shards.names(), shards.names()):
        results = _query(partial(_token_and_home, token), among=set(among) - missing, seconds=LOOKUP_SECONDS)
        missing |= set(among) - results.keys()
        for name, (producer, home) in results.items():
            if home == name:
                _last_seen[key] = name
                return producer, name
    # A copy of the token on another shard proves nothing: it may have been revoked on the tenant's own shard.
    if {home for _, home in results.values() if home} & results.keys():
        raise Moved
    if missing or any(home for _, home in results.values()):
        raise Unavailable
    return None, ""


def at[Found](name: str, call: Callable[[], Found]) -> Found:
    """Return the result of `call` on the shard `name`. Raise Unavailable if the shard is unreachable or times out."""
    results = _query(call, among=[name], seconds=STORE_SECONDS)
    if name not in results:
        raise Unavailable
    return results[name]


def after_hand_over[Found](call: Callable[[], Found]) -> Found:
    """Call `call`, retrying for up to HAND_OVER_SECONDS while its tenant is moving between shards (Moved)."""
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


def _query[Found](call: Callable[[], Found], *, among: Iterable[str], seconds: float) -> dict[str, Found]:
    return shards.query_each(
        call, seconds=seconds, among=[name for name in among if not availability.is_suspect(name)]
    ).found


def _token_and_home(token: str) -> tuple[Producer | None, str | None]:
    producer = producer_of(token)
    if producer is None:
        return None, None
    return producer, fetch_value("SELECT fencewatch.database_of(%s)", [producer.tenant_id], using="intake")
