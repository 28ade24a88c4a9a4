"""The transaction of a same-database job (target A): the row lock at its start, and the completion at its end.

`FunctionLock` calls the functions of project_lock.sql, and `ProjectLock` does so on a connection of the host project.
`WorkerLock` writes to the work table as a worker, and can join a transaction that is already open.
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

import psycopg
from django.db import InterfaceError, OperationalError, connections, transaction
from psycopg.errors import InsufficientPrivilege, SerializationFailure
from psycopg.pq import TransactionStatus

from fencewatch.workitems.db.statements import array_text, is_cut_off
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.protocol.fence import lock
from fencewatch.workitems.protocol.lease import Claim
from fencewatch.workitems.protocol.writes import Verb, Write, send

TRIES = 4  # a dead connection, the look-up under SERIALIZABLE and a concurrent update may each cost one
LOOK_SECONDS = 1.0  # between two looks for a cancellation, which waits two seconds for the lock
_CLAIMS = "%s::text[], %s::text[], %s::bigint[], %s::text[], %s::text[]"
_LOCK = f"""
SELECT fencewatch.lock_claims({_CLAIMS}), current_setting('role'),
       current_setting('transaction_isolation'), set_config('statement_timeout', %s, true),
       set_config('idle_in_transaction_session_timeout', %s, true)
"""
_COMPLETE = f"SELECT fencewatch.complete_claims({_CLAIMS}, %s::text)"
_SET_ROLE = "SELECT pg_catalog.current_setting('role'), pg_catalog.set_config('role', %s, true)"
_PUT = f"SELECT fencewatch.put_payload({_CLAIMS}, %b::text, %b::text, %b::bytea)"
_GET = f"SELECT fencewatch.get_payload({_CLAIMS}, %b::text, %b::text, %s::int)"
_CANCEL_WAITS = """
SELECT EXISTS (SELECT FROM pg_catalog.pg_locks l
                WHERE CASE WHEN l.locktype = 'advisory' AND l.classid = hashtext('fencewatch.abandon')::oid
                           THEN pg_backend_pid() = ANY (pg_blocking_pids(l.pid)) END)
"""

_open: dict[object, ProjectLock] = {}  # by Django's connection


def project_lock_on(using: str) -> ProjectLock | None:
    """Return the lock of the job whose transaction the alias `using` has joined, if it has the project's role."""
    return _open.get(connections[using])


class WorkerLock:
    """The lock of claimed items by the Django connection `using`, which has a worker's role.

    The transaction's statement timeout is the lease, and its idle timeout `silence` seconds.
    """

    def __init__(self, claims: Sequence[Claim], *, silence: float, using: str) -> None:
        self.claims, self.silence, self.using = claims, silence, using
        self._next_look = time.monotonic() + LOOK_SECONDS

    @contextmanager
    def transaction(self) -> Iterator[list[bool]]:
        """Open a transaction, lock the items, and yield whether each claim holds. Raise OwnershipLost if none does."""
        with transaction.atomic(using=self.using):
            yield lock(*self.claims, silence=self.silence, using=self.using)

    def complete(self, held: Sequence[Claim], code: str) -> None:
        """Mark the locked items as succeeded. Raise OwnershipLost unless all are."""
        if None in send([Write(Verb.COMPLETE, claim, code) for claim in held], using=self.using):
            raise OwnershipLost

    def give_way(self) -> None:
        """Roll the transaction back if an operator's cancellation waits for its lock, and raise OwnershipLost.

        This closes the connection, so that a handler which catches the error cannot commit a part of its work.
        """
        if time.monotonic() < self._next_look:
            return
        self._next_look = time.monotonic() + LOOK_SECONDS
        connection: Any = connections[self.using]
        session, found = connection.connection, None
        if session.pgconn.transaction_status == TransactionStatus.INTRANS:
            # In a savepoint, because a DBA may have barred the job's role from pg_locks.
            with connection.wrap_database_errors, suppress(InsufficientPrivilege), session.transaction():
                found = psycopg.Cursor(session).execute(_CANCEL_WAITS).fetchone()
        if found == (True,):
            connection.close()
            raise OwnershipLost


class FunctionLock(WorkerLock):
    """The lock of claimed items in a new transaction, whatever the connection's role and isolation level."""

    def __init__(self, claims: Sequence[Claim], *, silence: float, using: str) -> None:
        super().__init__(claims, silence=silence, using=using)
        self._connection: Any = connections[using]
        self._role = ""
        self._places: dict[Claim, str | None] = {}  # each item's ctid, or None if its claim is lost

    @contextmanager
    def transaction(self) -> Iterator[list[bool]]:
        """Open a transaction, lock the items, and yield whether each claim holds. Raise OwnershipLost if none does."""
        with self._begin():
            if not any(self._places.values()):
                raise OwnershipLost
            yield [self._places[claim] is not None for claim in self.claims]

    def _begin(self) -> ExitStack:
        connection, tries = self._connection, 0
        while True:
            tries += 1
            if not connection.get_autocommit():  # with AUTOCOMMIT off, `atomic` would never commit
                connection.commit()
                connection.set_autocommit(True)
            try:
                with ExitStack() as opened:
                    opened.enter_context(transaction.atomic(using=self.using, durable=True))
                    if self._lock():
                        return opened.pop_all()
                    transaction.set_rollback(True, using=self.using)
            except (OperationalError, InterfaceError) as error:
                if tries >= TRIES or not (is_cut_off(error) or isinstance(error.__cause__, SerializationFailure)):
                    raise
                if is_cut_off(error):
                    connection.close()

    def _lock(self) -> bool:
        """Lock the items. Return False if a new transaction must lock them again, by the ctids that this one found."""
        order = sorted(self.claims, key=lambda claim: (claim.tenant_id, claim.operation_id))
        limits = f"{order[0].lease_seconds}s", f"{round(self.silence)}s"
        had_places = bool(self._places)
        places, self._role, isolation, *_ = self._ask(_LOCK, *self._keys(order), *limits)
        self._places = dict(zip(order, places, strict=True))
        return had_places or isolation != "serializable"

    def complete(self, held: Sequence[Claim], code: str) -> None:
        """Mark the locked items as succeeded, and commit. Raise OwnershipLost, without a commit, unless all are."""
        self._mark_succeeded(held, code)
        self._commit()

    def _mark_succeeded(self, held: Sequence[Claim], code: str) -> None:
        if self._ask(_COMPLETE, *self._keys(held), code) != (len(held),):
            raise OwnershipLost

    def _commit(self) -> None:
        # Inside `atomic`, an interrupted commit leads to a rollback, which fails and closes the busy session.
        # If `atomic` sent the commit, it would keep that session and hide the interruption behind its own error.
        with self._connection.wrap_database_errors:
            self._connection.connection.commit()

    def _keys(self, claims: Sequence[Claim]) -> list[str]:
        rows = [(one.tenant_id, one.operation_id, one.fence, one.worker, self._places.get(one)) for one in claims]
        return [array_text(column) for column in zip(*rows, strict=True)]

    def _ask(self, statement: str, *values: Any) -> Any:
        """Run a statement, and return its row."""
        # Django's own cursor would write the raw ids into the statement, where pg_stat_activity shows them.
        # It would also hand them to the project's query logs.
        self._connection.validate_no_broken_transaction()
        with self._connection.wrap_database_errors:
            return psycopg.Cursor(self._connection.connection).execute(statement, values).fetchone()


class ProjectLock(FunctionLock):
    """The lock of claimed items by a connection of the host project, through which its job also reaches payloads."""

    @contextmanager
    def transaction(self) -> Iterator[list[bool]]:
        """Open a transaction, lock the items, and yield whether each claim holds. Raise OwnershipLost if none does."""
        with super().transaction() as holds:
            _open[self._connection] = self
            try:
                yield holds
            finally:
                del _open[self._connection]

    def complete(self, held: Sequence[Claim], code: str) -> None:
        """Mark the locked items as succeeded, and commit. Raise OwnershipLost, without a commit, unless all are."""
        # The handler may have taken a role with fewer privileges. Deferred triggers then run under that one.
        of_handler, _ = self._ask(_SET_ROLE, self._role)
        self._mark_succeeded(held, code)
        if of_handler != self._role:
            self._ask(_SET_ROLE, of_handler)
        self._commit()

    def put_payload(self, parameters: Mapping[str, Any]) -> Any:
        """Store a `body` under `tenant_id` and `payload_ref`. Return whether these bytes are there, or None if none are."""
        return self._payload(_PUT, parameters["tenant_id"], parameters["payload_ref"], parameters["body"])

    def get_payload(self, parameters: Mapping[str, Any]) -> Any:
        """Return the first `limit` bytes of the payload under `tenant_id` and `payload_ref`, or None."""
        return self._payload(_GET, parameters["tenant_id"], parameters["payload_ref"], parameters["limit"])

    @property
    def held(self) -> list[Claim]:
        """Return the claims whose items are locked."""
        return [claim for claim, place in self._places.items() if place]

    def _payload(self, statement: str, *values: Any) -> Any:
        return self._ask(statement, *self._keys(self.held[:1]), *values)[0]
