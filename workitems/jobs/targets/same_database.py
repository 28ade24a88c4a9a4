"""Target A, the same database: the row lock, the business write and the completion share one transaction.

No reconciler is needed, because the effect exists if and only if the completion does. If a worker dies before the
commit, neither exists; during the commit it still holds the row lock.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any

from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.postgresql.base import Cursor

from fencewatch.workitems import protocol
from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.databases import MAIN, NAME_KEY
from fencewatch.workitems.jobs.watchdog import GRACE_SECONDS
from fencewatch.workitems.jobs.work import BadHandler, Work

# The statements that a type A handler may send to another database: reads, and Django's connection and transaction
# set-up. `WITH … INSERT` starts like a read but writes, so it does not match.
_READS = re.compile(
    r"[\s(]*(SELECT|WITH|SHOW|SET|SAVEPOINT|RELEASE|ROLLBACK)\b(?!.*[()]\s*(INSERT|UPDATE|DELETE|MERGE)\b)",
    re.IGNORECASE | re.DOTALL,
)


_PLACE = ("ENGINE", "HOST", "PORT", "NAME")
_SESSION = re.compile(r"\s*(SET|RESET|DISCARD)\s+(?!LOCAL\b|TRANSACTION\b|CONSTRAINTS\b)", re.IGNORECASE)


@contextmanager
def fenced_transaction(works: Sequence[Work]) -> Iterator[list[Work]]:
    """Open a transaction that locks the items against takeover, and yield those whose claims still hold.

    All of this thread's Django access to this database joins the transaction, under every alias: models, cursors,
    `transaction.atomic()` and `on_commit`. Threads that the handler starts do not. Each statement, and each gap between
    two, may take as long as the lease. Check your business row's state too: the fence decides who may write, not
    whether the write still makes sense.

    Raises: OwnershipLost, after rolling back, if no claim holds. BadHandler for a write to another database in the
    block.

    See docs/start/concepts.md, "Target types".
    """
    using, lease = works[0].using, works[0].claim.lease_seconds
    with _session_ends_if_changed(connections[using]), transaction.atomic(using=using):
        # The server's idle timeout is longer than the worker's own. It covers workers whose machine has died.
        held = protocol.lock(*(work.claim for work in works), silence=lease + GRACE_SECONDS, using=using)
        with _all_aliases_mean(connections[using]), _moves_on_with_statements(works):
            yield [work for work, holds in zip(works, held, strict=True) if holds]


@contextmanager
def _session_ends_if_changed(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Close `connection` after the block if a handler changed a session setting in it, such as the time zone."""
    changed: list[bool] = []

    def note(execute: Callable[..., Any], sql: object, *rest: Any) -> Any:
        if _SESSION.match(str(sql)):
            changed.append(True)
        return execute(sql, *rest)

    try:
        with connection.execute_wrapper(note):
            yield
    finally:
        if changed:
            connection.close()


@contextmanager
def _moves_on_with_statements(works: Sequence[Work]) -> Iterator[None]:
    """Count each SQL statement in the block as progress on the items `works`, so that their handler is not stopped."""

    def send(execute: Callable[..., Any], *statement: Any) -> Any:
        try:
            for work in works:
                work.moves_on()
            return execute(*statement)
        finally:
            for work in works:
                work.moves_on()

    with connections[works[0].using].execute_wrapper(send):
        yield


@contextmanager
def _all_aliases_mean(fenced: BaseDatabaseWrapper) -> Iterator[None]:
    """Within the block, make this thread's Django aliases for the job's database use the connection `fenced`.

    `fenced` holds the job's transaction. Connections to other databases become read-only.
    """
    with ExitStack() as until_the_end:
        for alias in connections:
            other = connections[alias]
            if other is fenced:
                continue
            until_the_end.enter_context(other.execute_wrapper(_only_read))
            if _leads_to(other, fenced):
                connections[alias] = fenced
                until_the_end.callback(connections.__setitem__, alias, other)
        yield


@contextmanager
def cursors_of_project(using: str) -> Iterator[None]:
    """Within the block, make the worker's connection bind query parameters as the host project's connection does.

    The worker's cursors bind parameters on the server, which does not work for every query that Django generates.
    """
    connection, given = connections[using].connection, connections.settings[options.DATABASE]
    if options.is_own_project() or given["OPTIONS"].get("server_side_binding"):
        yield
        return
    ours, connection.cursor_factory = connection.cursor_factory, Cursor
    try:
        yield
    finally:
        connection.cursor_factory = ours


def _leads_to(other: BaseDatabaseWrapper, fenced: BaseDatabaseWrapper) -> bool:
    """Return whether the Django connection `other` points to the same database as `fenced`, the worker's connection."""
    # A host project declares this through the option DATABASE, and the DSNs may differ.
    if other.alias in (options.DATABASE, f"{options.DATABASE}@{fenced.settings_dict.get(NAME_KEY, MAIN)}"):
        return True
    if options.is_own_project() or _place(other) is None:
        return _place(other) in (_place(fenced), None)
    # In a host project, another alias for the same database may use another schema.
    given = connections.settings[options.DATABASE]
    session = (other.settings_dict["OPTIONS"].get("options"), *(_place(other) or ()))
    return session == (given["OPTIONS"].get("options"), *(str(given[part]) for part in _PLACE))


def _place(connection: BaseDatabaseWrapper) -> tuple[str, ...] | None:
    """Return a connection's engine, host, port and database name, or None if it has no database."""
    settings = connection.settings_dict
    return tuple(str(settings[part]) for part in _PLACE) if settings["NAME"] else None


def _only_read(execute: Callable[..., Any], sql: object, *rest: Any) -> Any:
    if not _READS.match(str(sql)):
        raise BadHandler(
            "a type A handler wrote by a connection that its transaction does not cover: in the settings, its HOST,"
            " PORT or NAME differs from that of the work table. If it is the same database, write them alike; otherwise"
            " write there in a job type of another target."
        )
    return execute(sql, *rest)
