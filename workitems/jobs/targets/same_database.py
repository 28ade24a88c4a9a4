"""Type A, same database: the row lock, the business write and the completion are one transaction.

It has no reconciler, because the effect exists if and only if the completion does. If a worker dies before the commit,
neither exists. While its commit is under way, it holds the lock of the row.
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

# What a type A handler may send to another database: statements that read, and those by which Django opens connections
# and transactions. `WITH … INSERT` begins like a read but writes, so it does not match.
_READS = re.compile(
    r"[\s(]*(SELECT|WITH|SHOW|SET|SAVEPOINT|RELEASE|ROLLBACK)\b(?!.*[()]\s*(INSERT|UPDATE|DELETE|MERGE)\b)",
    re.IGNORECASE | re.DOTALL,
)


_PLACE = ("ENGINE", "HOST", "PORT", "NAME")
_SESSION = re.compile(r"\s*(SET|RESET|DISCARD)\s+(?!LOCAL\b|TRANSACTION\b|CONSTRAINTS\b)", re.IGNORECASE)


@contextmanager
def fenced_transaction(works: Sequence[Work]) -> Iterator[list[Work]]:
    """Open a transaction that first locks the items, so that nobody can take them over before the commit.

    Whatever this thread then does with this database through Django belongs to the transaction, under every alias:
    models, cursors, `transaction.atomic()` and `on_commit`. Threads that a handler starts have connections of their
    own, outside it. A statement may take as long as the lease, and so may the time between two statements. Check the
    state of your business row too: the fence says who may write, not whether the write makes sense.
    Gives those works whose claims still hold.
    Raises: OwnershipLost, after the transaction was rolled back, if no claim holds. BadHandler, inside, for a write to
    another database.
    See docs/start/concepts.md, "Target types".
    """
    using, lease = works[0].using, works[0].claim.lease_seconds
    with _session_ends_if_changed(connections[using]), transaction.atomic(using=using):
        # The server ends a silent transaction later than the worker would. This is for workers whose machine has died.
        held = protocol.lock(*(work.claim for work in works), silence=lease + GRACE_SECONDS, using=using)
        with _all_aliases_mean(connections[using]), _moves_on_with_statements(works):
            yield [work for work, holds in zip(works, held, strict=True) if holds]


@contextmanager
def _session_ends_if_changed(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Close the connection after a handler that has changed its session, such as the time zone."""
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
    """Let the leases start again with each statement. The row locks keep other workers away."""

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
    """In this thread, all aliases of this database lead to the fenced connection, and other connections only read."""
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
    """Let the handler of another project get cursors of the kind that its models are used to.

    With ours, the server binds the parameters, and it does not accept each query of Django in this form.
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
    """Whether an alias may mean the fenced connection."""
    # Another project says so itself; the addresses may differ.
    if other.alias in (options.DATABASE, f"{options.DATABASE}@{fenced.settings_dict.get(NAME_KEY, MAIN)}"):
        return True
    if options.is_own_project() or _place(other) is None:
        return _place(other) in (_place(fenced), None)
    # In another project, an alias of the same database may lead to another schema.
    given = connections.settings[options.DATABASE]
    session = (other.settings_dict["OPTIONS"].get("options"), *(_place(other) or ()))
    return session == (given["OPTIONS"].get("options"), *(str(given[part]) for part in _PLACE))


def _place(connection: BaseDatabaseWrapper) -> tuple[str, ...] | None:
    """Where a connection leads. None for an alias without a database."""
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
