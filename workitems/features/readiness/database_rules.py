"""Readiness checks that try to violate the database's guarantees, using a worker's role and statements.

The test tenants, job type and items exist only in a transaction that is rolled back and cannot be committed
(`fencewatch.begin_probe`). No worker or user ever sees them, and nothing remains if this process dies.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from django.db import DatabaseError, InterfaceError, transaction
from psycopg import sql

from fencewatch.workitems import protocol
from fencewatch.workitems.db.guards import drift
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_row, fetch_value
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.features.readiness.result import Result, call_with_timeout, fails, holds, unclear
from fencewatch.workitems.protocol import Answer, Claim, Verb, Write
from fencewatch.workitems.protocol.lease import take
from fencewatch.workitems.states import State

OPERATION = "probe"
RIVAL_SECONDS = 5.0
SHOWN = 3  # the number of schema differences named in a result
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
    """Test data for readiness checks: a temporary job type and two tenants, with methods to act on them as a worker."""

    def __init__(self, using: str) -> None:
        self._using = using
        (self.north, self.south), self.job_type = fetch_row("SELECT * FROM fencewatch.begin_probe()", using=using)
        # Not a parameter: with few tenants, a worker's generic plan would read the whole table.
        self._of_north = f"tenant_id = {sql.quote(self.north)}"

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
        """Return the work items of the test tenant `north`, each as JSON with all its columns."""
        query = f"SELECT to_jsonb(w) FROM fencewatch.work_item w WHERE {self._of_north}"  # noqa: S608 - quoted
        return fetch_all(query, using=self._using)

    def let_lease_run_out(self) -> None:
        self.change("lease_expires_at = clock_timestamp() - interval '1 second'")

    def change(self, what: str) -> None:
        """As a worker, run `UPDATE work_item SET <what>` on the items of the test tenant `north`."""
        statement = f"UPDATE fencewatch.work_item SET {what} WHERE {self._of_north}"  # noqa: S608 - this module's texts
        execute(statement, using=self._using)

    def is_refused(self, act: Callable[[], object]) -> bool:
        """Call `act`, and return whether the database rejected it or no test item changed. Writes are rolled back."""
        before = self.items()
        try:
            with transaction.atomic(using=self._using):
                act()
                changed = self.items() != before
                transaction.set_rollback(True, using=self._using)
        except OwnershipLost:
            return True
        except DatabaseError as error:
            if _is_transient(error):
                raise
            return True
        return not changed


def claim(job_type: str, *, worker: str, using: str, overdue: bool = False, limit: int = 1) -> list[Claim]:
    """Claim items with the workers' own claim statement. The caller must roll the transaction back."""
    given = {"job_type": job_type, "worker": worker, "overdue": overdue, "limit": limit}
    return take({**given, "alone": True, "fingerprint": None, "with_payload": False, "since": None}, using=using)


@contextmanager
def rolled_back(using: str) -> Iterator[None]:
    """Open a transaction with short timeouts, and always roll it back."""
    with transaction.atomic(using=using):
        execute(_LIMITS, using=using)
        try:
            yield
        finally:
            transaction.set_rollback(True, using=using)


def tenant_in_key(using: str) -> Result:
    """Check that two tenants can enqueue the same operation id."""
    with rolled_back(using):
        probe = Probe(using)
        key = fetch_value(_PRIMARY_KEY, using=using)
        if key != ["operation_id", "tenant_id"]:
            return fails(f"The primary key of the work table is {key or 'missing'}, not tenant and operation.")
        first, second = probe.enqueue(probe.north), probe.enqueue(probe.south, payload=b"two")
        if (first, second) != (Answer.ENQUEUED, Answer.ENQUEUED):
            return fails(f"Two tenants used the same operation id, and the second one got the answer “{second}”.")
    return holds("Two tenants used the same operation id and got an item each.")


def payload_bound(using: str) -> Result:
    """Check that an operation's payload cannot be changed, by a second enqueue or by an UPDATE."""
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
    """Check that no item goes to two workers: first with test items, then with real ones if any are waiting."""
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
    """Check that two concurrent sessions claim different real items, then roll back. Return None if no item waits."""

    def keys(worker: str) -> set[tuple[str, str]]:
        return {(one.tenant_id, one.operation_id) for one in claim(job_type, worker=worker, using=using)}

    def rival() -> set[tuple[str, str]]:
        with rolled_back(using):
            return keys("probe-b")

    with rolled_back(using):
        mine = keys("probe-a")
        if not mine:
            return None
        if mine & call_with_timeout(rival, seconds=RIVAL_SECONDS):
            return fails(f"Two workers claimed the same item of {job_type} at the same time.")
    return holds("Two sessions claimed at the same time, and no item went to both.")


def late_write_refused(using: str) -> Result:
    """Check that every write under a superseded fencing token is rejected."""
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
        }  # a superseded worker may still record the provider's reference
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
    """Check that attempts are limited, and that an exhausted item that may have had its effect becomes unknown."""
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
        if fetch_value(_UNSWEPT, using=using):
            return unclear(
                "Items without an attempt left have waited for over 10 minutes. Maintenance does not end them."
            )
    return holds("After the last attempt, no worker could claim the item. As it may have acted, it became unknown.")


def guard_in_place(using: str) -> Result:
    """Check that the database's schema, with the triggers that enforce its rules, is what this version expects."""
    # An extra index weakens no guarantee.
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


# SQLSTATE prefixes that prove nothing about a guarantee: connection failures, conflicts, resources, locks and timeouts.
# Those in class 25 mean that this process was paused for too long, or that the server is a standby.
_TRANSIENT = ("08", "25006", "25P03", "25P04", "40", "53", "55", "57", "58")


def _is_transient(error: Exception) -> bool:
    """Return whether an error is a transient failure, as opposed to the database rejecting the statement."""
    return (getattr(error.__cause__, "sqlstate", None) or "08").startswith(_TRANSIENT)


def run_check(check: Callable[[str], Result], using: str) -> Result:
    """Run a readiness check, and turn an error into a failed result, or an inconclusive one if it is transient."""
    try:
        return check(using)
    except (InterfaceError, TimeoutError) as error:
        return unclear(f"The database did not answer in time ({type(error).__name__}).")
    except DatabaseError as error:
        if _is_transient(error):
            return unclear(f"The database did not answer in time ({type(error.__cause__).__name__}).")
        return fails(f"The database refused an ordinary step of a worker: {str(error).splitlines()[0]}")
    except ValueError:  # a claim that had to succeed returned no item
        return fails("A worker could not claim an item that was due.")
