"""A per-process record of unreachable shards, maintained by background probes.

One slow query proves little, because it may just be expensive. A shard counts as unreachable only while an empty SELECT
on a new connection fails or times out.
"""

import contextlib
import logging
import selectors
import threading
import time
from collections.abc import Iterator
from typing import Any, Literal

import psycopg
from django.db import connections

from fencewatch.workitems.conf.databases import NAME_KEY
from fencewatch.workitems.db.interrupting import interrupt
from fencewatch.workitems.db.own_connections import for_thread, handler

log = logging.getLogger(__name__)

SILENT_SECONDS = 3
RETRY_SECONDS = 0.5

_lock = threading.Lock()
_probing: set[str] = set()
_unreachable: set[str] = set()
_in_use: dict[object, tuple[str, list[Any]]] = {}


def is_unreachable(name: str) -> bool:
    """Return whether the last probe of this shard failed."""
    return name in _unreachable


def is_suspect(name: str) -> bool:
    """Return whether this shard is unreachable, or is being probed after a failed query."""
    return name in _probing


def start_probe(name: str, *, lost_connection: bool) -> None:
    """Start a thread that sends test queries to the shard `name` until it responds, unless one is already running."""
    with _lock:
        if name not in _probing:
            _probing.add(name)
            threading.Thread(
                target=for_thread(_probe_until_reachable),
                args=(name, lost_connection),
                name=f"probes {name}",
                daemon=True,
            ).start()


@contextlib.contextmanager
def interruptible(name: str, used: list[Any]) -> Iterator[None]:
    """Within the block, abort the Django connections in `used` if the shard `name` stops responding to probes.

    Otherwise a query would hang for a minute, until TCP times out.
    """
    key = object()
    _in_use[key] = (name, used)
    try:
        yield
    finally:
        del _in_use[key]


def _probe_until_reachable(name: str, lost_connection: bool) -> None:
    try:
        while (aliases := _aliases(name)) and (found := _probe(aliases[0])) != "ok":
            if name not in _unreachable:
                log.warning("the database %s is unreachable", name)
            _unreachable.add(name)
            if found == "silent":
                _interrupt(name)
            time.sleep(RETRY_SECONDS)
        if lost_connection or name in _unreachable:
            for alias in aliases:
                # The pooled connections are dead, and the pool would reconnect only after a growing backoff.
                connections[alias].close_pool()  # type: ignore[attr-defined]
        if name in _unreachable:
            log.warning("the database %s is reachable again", name)
    finally:
        _unreachable.discard(name)
        _probing.discard(name)


def _aliases(name: str) -> list[str]:
    return sorted(alias for alias, one in list(handler().settings.items()) if one.get(NAME_KEY) == name)


def _probe(alias: str) -> Literal["ok", "refused", "silent"]:
    given: dict[str, Any] = connections[alias].get_connection_params() | {"connect_timeout": SILENT_SECONDS}
    try:
        with contextlib.closing(psycopg.connect(**given)) as connection, selectors.DefaultSelector() as selector:
            session = connection.pgconn
            session.send_query(b"SELECT")  # a pooler accepts connections even while its server is down
            selector.register(session.socket, selectors.EVENT_READ)
            while session.is_busy():
                if not selector.select(SILENT_SECONDS):
                    return "silent"
                session.consume_input()
            result = session.get_result()
            return "ok" if result and result.status == psycopg.pq.ExecStatus.TUPLES_OK else "refused"
    except psycopg.errors.ConnectionTimeout:
        return "silent"
    except psycopg.Error:
        return "refused"


def _interrupt(name: str) -> None:
    for of_database, used in list(_in_use.values()):
        for session in [one.connection for one in used if of_database == name]:
            if session is not None:
                interrupt(session)
