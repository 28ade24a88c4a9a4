"""Checks of the database's rules. Each tries to break one, with the statements and the role of a worker.

Tenants, job type and items of such a try exist only in its transaction, which is rolled back and could not be committed
(`fencewatch.begin_probe`). So no worker runs them, no page shows them, and nothing is left if this process dies.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from django.db import DatabaseError, InterfaceError, connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.db.guards import drift
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.protocol import Answer, Claim, Verb, Write
from fencewatch.workitems.protocol.lease import take
from fencewatch.workitems.readiness.result import Result, aside, fails, holds, unclear
from fencewatch.workitems.states import State

OPERATION = "probe"
RIVAL_SECONDS = 5.0
SHOWN = 3  # differences that a sentence names
# If a check is interrupted while it holds a lock, the server ends its transaction.
_LIMITS = """
SET LOCAL lock_timeout = '2s';
SET LOCAL statement_timeout = '10s';
SET LOCAL idle_in_transaction_session_timeout = '10s'
"""
_PRIMARY_KEY = """
SELECT array_agg(a.attname::text ORDER BY a.attname)
  FROM pg_index i
  JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey)
 WHERE i.indrelid = 'fencewatch.work_item'::regclass AND i.indisprimary
"""
_UNSWEPT = """
SELECT EXISTS (SELECT FROM fencewatch.work_item w
                WHERE w.state = 'claimed' AND w.attempts > 0 AND w.attempts >= w.max_attempts
                  AND w.lease_expires_at < (SELECT clock_timestamp()) - interval '10 minutes'
                  AND NOT fencewatch.ran_beside_others(w))
"""


class Probe:
    """Two tenants and a job type within one transaction, and what a worker does with them."""

    def __init__(self, using: str) -> None:
        self._using = using
        (self.north, self.south), self.job_type = self.rows("SELECT * FROM fencewatch.begin_probe()")[0]

    def rows(self, statement: str, parameters: Iterable[Any] = ()) -> list[Any]:
        with connections[self._using].cursor() as cursor:
            cursor.execute(statement, list(parameters))
            return cursor.fetchall() if cursor.description else []

    def enqueue(self, tenant: str, *, payload: bytes = b"one", operation: str = OPERATION) -> Answer:
        digest = hashlib.sha256(payload).digest()
        return protocol.enqueue(
            tenant_id=tenant,
            operation_id=operation,
            payload_hash=digest,
            payload_ref=operation,
            job_type=self.job_type,
            using=self._using,
        ).outcome

    def claim(self, *, worker: str = "probe", overdue: bool = False, limit: int = 1) -> list[Claim]:
        return claim(self.job_type, worker=worker, overdue=overdue, limit=limit, using=self._using)

    def items(self) -> list[Any]:
        """Every column of the items."""
        return self.rows("SELECT to_jsonb(w) FROM fencewatch.work_item w WHERE w.tenant_id = %s", [self.north])

    def let_lease_run_out(self) -> None:
        self.change("lease_expires_at = clock_timestamp() - interval '1 second'")

    def change(self, what: str) -> None:
        """Change the items of the first tenant by a plain statement, as any program with a worker's role could."""
        statement = f"UPDATE fencewatch.work_item SET {what} WHERE tenant_id = %s"  # noqa: S608 - texts of this module
        self.rows(statement, [self.north])

    def is_refused(self, act: Callable[[], object]) -> bool:
        """Whether an act changes nothing. If it does change something, that is undone."""
        before = self.items()
        try:
            with transaction.atomic(using=self._using):
                act()
                changed = self.items() != before
                transaction.set_rollback(True, using=self._using)
        except OwnershipLost:
            return True
        except DatabaseError as error:
            if _is_away(error):
                raise
            return True
        return not changed


def claim(job_type: str, *, worker: str, using: str, overdue: bool = False, limit: int = 1) -> list[Claim]:
    """Claim by a worker's own statement, in a transaction that is rolled back."""
    given = {"job_type": job_type, "worker": worker, "overdue": overdue, "limit": limit}
    return take({**given, "alone": True, "fingerprint": None, "with_payload": False, "since": None}, using=using)


@contextmanager
def rolled_back(using: str) -> Iterator[None]:
    """A transaction that changes nothing in the end."""
    with transaction.atomic(using=using):
        connections[using].cursor().execute(_LIMITS)
        try:
            yield
        finally:
            transaction.set_rollback(True, using=using)


def tenant_in_key(using: str) -> Result:
    """Enqueue one operation id for two tenants."""
    with rolled_back(using):
        probe = Probe(using)
        key = probe.rows(_PRIMARY_KEY)[0][0]
        if key != ["operation_id", "tenant_id"]:
            return fails(f"The primary key of the work table is {key or 'missing'}, not tenant and operation.")
        first, second = probe.enqueue(probe.north), probe.enqueue(probe.south, payload=b"two")
        if (first, second) != (Answer.ENQUEUED, Answer.ENQUEUED):
            return fails(f"Two tenants used the same operation id, and the second one got the answer “{second}”.")
    return holds("Two tenants used the same operation id and got an item each.")


def payload_bound(using: str) -> Result:
    """Enqueue one operation again with another payload, and try to change its payload hash."""
    with rolled_back(using):
        probe = Probe(using)
        probe.enqueue(probe.north)
        before = probe.items()
        again, other = probe.enqueue(probe.north), probe.enqueue(probe.north, payload=b"two")
        if (again, other) != (Answer.REPLAY, Answer.CONFLICT):
            return fails(f"The same operation with another payload got the answer “{other}”, not “conflict”.")
        if probe.items() != before:
            return fails("The same operation with another payload was refused, but it changed the item.")
        if not probe.is_refused(lambda: probe.change("payload_hash = '\\x00'")):
            return fails("A worker can change the payload hash of an item.")
    return holds("The same operation with another payload was refused, and changed nothing.")


def claimed_once(using: str, job_types: Iterable[str] = ()) -> Result:
    """Let several workers claim: first items of this check, then real ones, if any wait."""
    with rolled_back(using):
        probe = Probe(using)
        for operation in ("one", "two"):
            probe.enqueue(probe.north, operation=operation)
        taken = [one.operation_id for name in ("a", "b", "c") for one in probe.claim(worker=name)]
        if sorted(taken) != ["one", "two"]:
            return fails("A worker got an item that another worker had claimed just before.")
        steal = "fence = fence + 1, attempts = attempts + 1, lease_owner = 'thief'"
        if not probe.is_refused(lambda: probe.change(steal)):
            return fails("A worker can take an item over while the lease of another worker runs.")
    for name in job_types:
        raced = _race(name, using)
        if raced is not None:
            return raced
    return holds("Each item went to one worker. Nothing waits at this moment that two sessions could race for.")


def _race(job_type: str, using: str) -> Result | None:
    """Let two sessions claim real items at the same time. Both take their claims back. None: nothing waits."""

    def keys(worker: str) -> set[tuple[str, str]]:
        return {(one.tenant_id, one.operation_id) for one in claim(job_type, worker=worker, using=using)}

    def rival() -> set[tuple[str, str]]:
        with rolled_back(using):
            return keys("probe-b")

    with rolled_back(using):
        mine = keys("probe-a")
        if not mine:
            return None
        if mine & aside(rival, seconds=RIVAL_SECONDS):
            return fails(f"Two workers claimed the same item of {job_type} at the same time.")
    return holds("Two sessions claimed at the same time, and no item went to both.")


def late_write_refused(using: str) -> Result:
    """Let another worker take an item over, and then try every write of the first one."""
    with rolled_back(using):
        probe = Probe(using)
        probe.enqueue(probe.north)
        (late,) = probe.claim()
        probe.let_lease_run_out()
        (latest,) = probe.claim(overdue=True)  # under the same worker's name, so that only the fence differs

        def write(verb: Verb, by: Claim) -> State | None:
            return protocol.send([Write(verb, by, outcome_code="probe", progress=2)], using=using)[0]

        tries: dict[str, Callable[[], object]] = {
            verb: partial(write, verb, late) for verb in Verb if verb != Verb.REFER
        }  # a late worker may still say what the provider calls its effect
        tries["lower the fence"] = lambda: probe.change("fence = fence - 1")
        accepted = [name for name, act in tries.items() if not probe.is_refused(act)]
        if _locks(late, using):
            accepted.append("lock")
        if accepted:
            return fails(f"After a takeover, the former worker could still do this: {', '.join(accepted)}.")
        if [write(verb, latest) for verb in (Verb.BEGIN, Verb.COMPLETE)] != [State.CLAIMED, State.SUCCEEDED]:
            return fails("The worker with the latest claim could not complete its item.")
    return holds(f"After a takeover, {len(tries) + 1} different writes of the former worker changed nothing.")


def _locks(late: Claim, using: str) -> bool:
    try:
        protocol.lock(late, using=using)
    except OwnershipLost:
        return False
    return True


def attempts_end(using: str) -> Result:
    """Use up the attempts of an item that may have acted, and try one more."""
    with rolled_back(using):
        probe = Probe(using)
        probe.enqueue(probe.north)
        (first,) = probe.claim()
        protocol.send([Write(Verb.BEGIN, first)], using=using)
        probe.let_lease_run_out()
        (last,) = probe.claim(overdue=True)
        probe.let_lease_run_out()
        again = "fence = fence + 1, attempts = attempts + 1, lease_expires_at = clock_timestamp() + interval '1 minute'"
        if probe.claim(overdue=True) or not probe.is_refused(lambda: probe.change(again)):
            return fails("A worker could claim an item more often than its job type allows.")
        (ended,) = protocol.send([Write(Verb.RELEASE, last)], using=using)
        if ended != State.UNKNOWN:
            return fails(f"An item that may have acted and has no attempt left became {ended}, not unknown.")
        if probe.rows(_UNSWEPT)[0][0]:
            return unclear("Items without an attempt left have waited for over 10 minutes. Nothing sweeps them.")
    return holds("After the last attempt, no worker could claim the item. As it may have acted, it became unknown.")


def guard_in_place(using: str) -> Result:
    """Compare the catalog of the database with this version."""
    # An index that a DBA added takes no rule away.
    found = [one for one in drift.differences(using=using) if one.live is None or not one.object.startswith("index ")]
    if not found:
        return holds("Triggers, policies, constraints, functions and rights are those of this version.")
    names = "; ".join(
        f"{one.object} ({'missing' if one.live is None else 'changed' if one.wanted else 'not ours'})"
        for one in found[:SHOWN]
    )
    more = f", and {len(found) - SHOWN} more" if len(found) > SHOWN else ""
    here, there = drift.live(using=using).server, drift.manifest().server
    if here != there:
        return unclear(f"PostgreSQL {here} may word rules differently than {there}. It differs here: {names}{more}.")
    return fails(f"The database differs from this version: {names}{more}.")


# Beginnings of the SQLSTATEs that say nothing about a rule: connections, conflicts, resources, locks and time-outs. Those
# with 25 mean that this process was paused for too long, or that the server is a standby.
_AWAY = ("08", "25006", "25P03", "25P04", "40", "53", "55", "57", "58")


def _is_away(error: Exception) -> bool:
    """Whether the database did not answer, rather than refuse."""
    return (getattr(error.__cause__, "sqlstate", None) or "08").startswith(_AWAY)


def answer_of(check: Callable[[str], Result], using: str) -> Result:
    """The result of a check. A database that does not answer proves nothing."""
    try:
        return check(using)
    except (InterfaceError, TimeoutError) as error:
        return unclear(f"The database did not answer in time ({type(error).__name__}).")
    except DatabaseError as error:
        if _is_away(error):
            return unclear(f"The database did not answer in time ({type(error.__cause__).__name__}).")
        return fails(f"The database refused an ordinary step of a worker: {str(error).splitlines()[0]}")
    except ValueError:  # a claim that has to work gave no item
        return fails("A worker could not claim an item that was due.")
