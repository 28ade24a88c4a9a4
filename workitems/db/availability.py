"""Which databases are away, as far as this process knows.

One slow question says little: it may be a large one. So a database counts as away only while it does not answer the
smallest question on a new connection.
"""

import contextlib
import logging
import os
import selectors
import socket
import threading
import time
from collections.abc import Iterator
from typing import Any, Literal

import psycopg
from django.db import connections

from fencewatch.workitems.conf.databases import NAME_KEY

log = logging.getLogger(__name__)

SILENT_SECONDS = 3
RETRY_SECONDS = 0.5

_lock = threading.Lock()
_probing: set[str] = set()
_unreachable: set[str] = set()
_in_use: dict[object, tuple[str, list[Any]]] = {}


def is_unreachable(name: str) -> bool:
    """Whether the database did not answer when it was last tried."""
    return name in _unreachable


def is_suspect(name: str) -> bool:
    """Whether the database is away, or this process is just finding that out."""
    return name in _probing


def start_probe(name: str, *, lost_connection: bool) -> None:
    """Find out in the background whether the database is away, and go on trying until it is back."""
    with _lock:
        if name not in _probing:
            _probing.add(name)
            threading.Thread(
                target=_probe_until_reachable, args=(name, lost_connection), name=f"probes {name}", daemon=True
            ).start()


@contextlib.contextmanager
def interruptible(name: str, used: list[Any]) -> Iterator[None]:
    """End these connections of Django if the database turns out to be silent. TCP would wait for a minute."""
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
                log.warning("the database %s is away", name)
            _unreachable.add(name)
            if found == "silent":
                _interrupt(name)
            time.sleep(RETRY_SECONDS)
        if lost_connection or name in _unreachable:
            for alias in aliases:
                # Its connections are dead, and it waits longer and longer before it makes new ones.
                connections[alias].close_pool()  # type: ignore[attr-defined]
        if name in _unreachable:
            log.warning("the database %s is back", name)
    finally:
        _unreachable.discard(name)
        _probing.discard(name)


def _aliases(name: str) -> list[str]:
    return sorted(alias for alias, one in list(connections.settings.items()) if one.get(NAME_KEY) == name)


def _probe(alias: str) -> Literal["ok", "refused", "silent"]:
    given = connections[alias].get_connection_params() | {"connect_timeout": SILENT_SECONDS}
    try:
        with contextlib.closing(psycopg.connect(**given)) as connection, selectors.DefaultSelector() as selector:
            session = connection.pgconn
            session.send_query(b"SELECT")  # a pooler takes connections also while its server is away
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
                with contextlib.suppress(psycopg.Error, OSError), socket.socket(fileno=os.dup(session.fileno())) as end:
                    end.shutdown(socket.SHUT_RDWR)
