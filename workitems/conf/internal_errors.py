"""Logs the internal errors that Fencewatch's SQL reports.

The SQL sends them as warnings, because an error would roll back the action's audit entry.
"""

import logging
from typing import Any
from weakref import WeakSet

import psycopg

from fencewatch.workitems.conf.sessions import SESSION_KEY

log = logging.getLogger(__name__)

INTERNAL_ERROR = "FW007"
_watched: WeakSet[Any] = WeakSet()  # a pool hands out the same connection again


def watch(connection: Any, **ignored: Any) -> None:
    """Log the internal errors of a new Django connection, if it is Fencewatch's. This receives `connection_created`."""
    if SESSION_KEY in connection.settings_dict and connection.connection not in _watched:
        connection.connection.add_notice_handler(_log)
        _watched.add(connection.connection)


def _log(notice: psycopg.errors.Diagnostic) -> None:
    if notice.sqlstate == INTERNAL_ERROR:
        log.error("%s", notice.message_primary)
