"""Cleaning of a database session after a job, so that the next job can use it without reconnecting."""

import logging
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from django.db.backends.signals import connection_created
from psycopg.pq import TransactionStatus
from psycopg.sql import Literal

from fencewatch.workitems.db import libpq
from fencewatch.workitems.jobs.job_connections import changes_session, defines_setting, end_session

log = logging.getLogger(__name__)

KEEP_SECONDS = 60
# DISCARD ALL would also drop the plans of the guard's triggers, which take longer to make than a job takes to run.
_RESET = (
    "RESET ALL; CLOSE ALL; SET SESSION AUTHORIZATION DEFAULT; RESET ROLE; UNLISTEN *; DISCARD TEMP; DISCARD SEQUENCES;"
    " SELECT pg_catalog.pg_advisory_unlock_all()"
)


class Session:
    """The use of a Django connection by one job. As an execute wrapper, it notes what outlasts the transaction."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._is_changed = self._has_residue = False

    def __call__(self, execute: Callable[..., Any], sql: object, *rest: Any) -> Any:
        """Run a statement, and note whether it looks as if it outlasts its transaction."""
        self._is_changed = self._is_changed or changes_session(sql)
        self._has_residue = self._has_residue or defines_setting(sql)
        return execute(sql, *rest)

    @contextmanager
    def in_handler(self) -> Iterator[None]:
        """Note whether the block adds attributes to Django's connection object, as some tenant libraries do."""
        before = set(vars(self._connection))
        try:
            yield
        finally:
            added = vars(self._connection).keys() - before
            self._has_residue |= any(not hasattr(type(self._connection), name) for name in added)

    def end(self, *, may_reset: bool) -> None:
        """Reset the session, or else close the connection if the job has changed it. Never raise a database error.

        `may_reset` must be false behind a pooler, where the reset could reach another client's session.
        """
        connection = self._connection
        if connection.connection is None or connection.in_atomic_block:
            return
        # Another backend may set up its sessions in ways that cannot be repeated.
        if may_reset and connection.settings_dict["ENGINE"].startswith("django.") and reset(connection):
            is_single_use = connection.settings_dict["CONN_MAX_AGE"] == 0 and not connection.pool
            if is_single_use:
                connection.close_at = time.monotonic() + (0 if self._has_residue else KEEP_SECONDS)
        elif self._is_changed or not _is_idle(connection):
            end_session(connection)


@contextmanager
def wrapped(connection: Any, wrapper: Callable[..., Any]) -> Iterator[None]:
    """Do as `connection.execute_wrapper`, but leave in place the wrappers that `connection_created` adds meanwhile."""
    connection.execute_wrappers.append(wrapper)
    try:
        yield
    finally:
        connection.execute_wrappers.remove(wrapper)


def reset(connection: Any) -> bool:
    """Make the session of an open Django connection like a new one. If that fails, close it and return False."""
    try:
        if _is_idle(connection):
            _set_autocommit(connection, True)
            clear(connection)
            connection_created.send(sender=type(connection), connection=connection)
            _set_autocommit(connection, connection.settings_dict["AUTOCOMMIT"])
            return True
    except Exception as error:  # noqa: BLE001 - receivers are foreign code, and the job may have committed
        log.info("a connection is closed, because it could not be reset (%s)", type(error).__name__)
    end_session(connection)
    return False


def _set_autocommit(connection: Any, autocommit: bool) -> None:
    if not (autocommit and connection.autocommit and connection.connection.autocommit):
        connection.set_autocommit(autocommit)


def clear(connection: Any) -> None:
    """Clear the session of an idle Django connection, and set what Django sets on a new one. Raises: psycopg.Error."""
    statements = [_RESET]
    if connection.connection.prepare_threshold is None:  # otherwise the prepared statements are psycopg's
        statements.append("DEALLOCATE ALL")
    role = connection.settings_dict["OPTIONS"].get("assume_role")
    for name, value in (("TIME ZONE", connection.timezone_name), ("ROLE", role)):
        if value:
            statements.append(f"SET {name} {Literal(value).as_string(connection.connection)}")
    libpq.run(connection.connection, "; ".join(statements))


def _is_idle(connection: Any) -> bool:
    return connection.connection is None or connection.connection.pgconn.transaction_status == TransactionStatus.IDLE
