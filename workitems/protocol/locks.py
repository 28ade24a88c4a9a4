"""The transaction of a same-database job (target A): the row lock at its start, and the completion at its end.

`WorkerLock` writes to the work table as a worker. `ProjectLock` calls the functions of project_lock.sql, on a
connection of the host project.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any

import psycopg
from django.db import InterfaceError, OperationalError, connections, transaction
from psycopg.errors import SerializationFailure

from fencewatch.workitems.db.statements import is_cut_off
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.protocol.fence import lock
from fencewatch.workitems.protocol.lease import Claim
from fencewatch.workitems.protocol.writes import Verb, Write, keys_of, send

TRIES = 4  # a dead connection, the look-up under SERIALIZABLE and a concurrent update may each cost one
_CLAIMS = "%(tenants)b::text[], %(operations)b::text[], %(fences)b::bigint[], %(owners)b::text[], %(places)b::text[]"
_LOCK = f"""
SELECT fencewatch.lock_claims({_CLAIMS}), pg_backend_pid(), current_setting('role'),
       current_setting('transaction_isolation'), set_config('statement_timeout', %(statement)s, true),
       set_config('idle_in_transaction_session_timeout', %(silence)s, true)
"""
_COMPLETE = f"SELECT fencewatch.complete_claims({_CLAIMS}, %(code)s)"
_PUT = f"SELECT fencewatch.put_payload({_CLAIMS}, %(tenant_id)b::text, %(payload_ref)b::text, %(body)b::bytea)"
_GET = f"SELECT fencewatch.get_payload({_CLAIMS}, %(tenant_id)b::text, %(payload_ref)b::text, %(limit)s::int)"
_SET_ROLE = "SELECT pg_catalog.current_setting('role'), pg_catalog.set_config('role', %(role)s, true)"

_open: dict[object, "ProjectLock"] = {}  # by Django's connection


def project_lock_on(using: str) -> "ProjectLock | None":
    """Return the lock of the job whose transaction the alias `using` has joined, if it has the project's role."""
    return _open.get(connections[using])


class WorkerLock:
    """The lock of claimed items by the Django connection `using`, which has a worker's role.

    The transaction's statement timeout is the lease, and its idle timeout `silence` seconds.
    """

    def __init__(self, claims: Sequence[Claim], *, silence: float, using: str) -> None:
        self.claims, self.silence, self.using = claims, silence, using

    @contextmanager
    def transaction(self) -> Iterator[list[bool]]:
        """Open a transaction, lock the items, and yield whether each claim holds. Raise OwnershipLost if none does."""
        with transaction.atomic(using=self.using):
            yield lock(*self.claims, silence=self.silence, using=self.using)

    def complete(self, held: Sequence[Claim], code: str) -> None:
        """Mark the locked items as succeeded. Raise OwnershipLost unless all are."""
        if None in send([Write(Verb.COMPLETE, claim, code) for claim in held], using=self.using):
            raise OwnershipLost


class ProjectLock(WorkerLock):
    """The lock of claimed items by a connection of the host project, whatever its role and isolation level."""

    def __init__(self, claims: Sequence[Claim], *, silence: float, using: str) -> None:
        super().__init__(claims, silence=silence, using=using)
        self.is_direct = False  # whether the lock has shown that no pooler is in between
        self._role = ""
        self._places: dict[Claim, str | None] = {}  # each item's ctid, or None if its claim is lost

    @contextmanager
    def transaction(self) -> Iterator[list[bool]]:
        """Open a transaction, lock the items, and yield whether each claim holds. Raise OwnershipLost if none does."""
        with self._begin():
            if not any(self._places.values()):
                raise OwnershipLost
            connection = connections[self.using]
            _open[connection] = self
            try:
                yield [self._places[claim] is not None for claim in self.claims]
            finally:
                del _open[connection]

    def _begin(self) -> ExitStack:
        connection, tries = connections[self.using], 0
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
        limits = {"statement": f"{order[0].lease_seconds}s", "silence": f"{round(self.silence)}s"}
        had_places = bool(self._places)
        places, pid, self._role, isolation, *_ = self._ask(_LOCK, **self._keys(order), **limits)
        self._places = dict(zip(order, places, strict=True))
        self.is_direct = pid == connections[self.using].connection.info.backend_pid  # a pooler makes up its own
        return had_places or isolation != "serializable"

    def complete(self, held: Sequence[Claim], code: str) -> None:
        """Mark the locked items as succeeded. Raise OwnershipLost unless all are."""
        of_handler, _ = self._ask(_SET_ROLE, role=self._role)  # the handler may have taken a role with fewer privileges
        (completed,) = self._ask(_COMPLETE, **self._keys(held), code=code)
        if completed != len(held):
            raise OwnershipLost
        if of_handler != self._role:  # deferred triggers and on_commit hooks are yet to run
            self._ask(_SET_ROLE, role=of_handler)

    def put_payload(self, parameters: Mapping[str, Any]) -> Any:
        """Store a `body` under `tenant_id` and `payload_ref`. Return whether these bytes are there, or None if none are."""
        return self._ask(_PUT, **self._keys(self.held[:1]), **parameters)[0]

    def get_payload(self, parameters: Mapping[str, Any]) -> Any:
        """Return the first `limit` bytes of the payload under `tenant_id` and `payload_ref`, or None."""
        return self._ask(_GET, **self._keys(self.held[:1]), **parameters)[0]

    @property
    def held(self) -> list[Claim]:
        """Return the claims whose items are locked."""
        return [claim for claim, place in self._places.items() if place]

    def _keys(self, claims: Sequence[Claim]) -> dict[str, list[Any]]:
        return {**keys_of(claims), "places": [self._places.get(claim) for claim in claims]}

    def _ask(self, statement: str, /, **parameters: Any) -> Any:
        # Django's own cursor would write the raw ids into the statement, where pg_stat_activity shows them.
        # It would also hand them to the project's query logs.
        connection = connections[self.using]
        connection.validate_no_broken_transaction()
        with connection.wrap_database_errors:
            return psycopg.Cursor(connection.connection).execute(statement.encode(), parameters).fetchone()
