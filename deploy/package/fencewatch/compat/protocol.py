"""Deprecated worker functions from the first release. Each write checks the claim's fence, as current ones do."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from django.db import connections
from django.db.backends.utils import CursorWrapper

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import LivesElsewhere
from fencewatch.workitems.jobs.sql import SQL
from fencewatch.workitems.protocol import Claim, Verb, Write
from fencewatch.workitems.protocol.limits import Payloads
from fencewatch.workitems.protocol.writes import keys_of
from fencewatch.workitems.states import QuarantineReason, State

# Extend the leases of claims in a batch whose handlers have not started. `is_new` marks them as waiting, so that they
# cost no attempt if the process dies. No row is returned for a claim that is lost or has started.
_WAIT = """
WITH mine AS MATERIALIZED (
    SELECT w.tenant_id, w.operation_id, w.fence, mine.lease_seconds, mine.place
      FROM unnest(%(tenants)s::text[], %(operations)s::text[], %(fences)s::bigint[], %(owners)s::text[],
                  %(leases)s::int[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, owner, lease_seconds, place)
      JOIN fencewatch.work_item w USING (tenant_id, operation_id, fence)
     WHERE w.state = 'claimed' AND w.lease_owner = mine.owner
       AND w.progress = 0 AND w.effect_fence IS DISTINCT FROM w.fence
       AND (%(is_new)s OR w.waiting_in_worker OR NOT w.runs_alone)
     ORDER BY mine.place
       FOR UPDATE OF w)
UPDATE fencewatch.work_item w
   SET lease_expires_at = clock_timestamp() + make_interval(secs => mine.lease_seconds),
       waiting_in_worker = w.waiting_in_worker OR %(is_new)s
  FROM mine
 WHERE (w.tenant_id, w.operation_id, w.fence) = (mine.tenant_id, mine.operation_id, mine.fence) AND w.state = 'claimed'
RETURNING mine.place
"""


def claim_batch(
    *,
    job_type: str,
    worker: str,
    limit: int,
    fingerprint: str | None = None,
    store: Payloads | None = None,
    using: str = "worker",
) -> list[Claim]:
    """Claim up to `limit` items for one worker to run one after another. Items with an expired lease come first."""
    claims = protocol.claim(
        job_type=job_type, worker=worker, limit=limit, alone=True, fingerprint=fingerprint, store=store, using=using
    )
    held = _wait(claims, is_new=True, using=using)
    return [claim for claim in claims if claim in held]


def extend_waiting(claims: Sequence[Claim], *, using: str = "worker") -> set[Claim]:
    """Extend the leases of a batch's unstarted claims, and return the claims that are still held."""
    return _wait(claims, is_new=False, using=using)


def _wait(claims: Sequence[Claim], *, is_new: bool, using: str) -> set[Claim]:
    if not claims:
        return set()
    order = sorted(claims, key=lambda claim: (claim.tenant_id, claim.operation_id))  # the lock order of all writers
    with connections[using].cursor() as cursor:
        cursor.execute(_WAIT, {**keys_of(order), "leases": [claim.lease_seconds for claim in order], "is_new": is_new})
        return {order[place - 1] for (place,) in cursor.fetchall()}


def hold(claim: Claim, *, using: str = "worker") -> None:
    """Lock a claim's item in the caller's transaction. This is the old name of `protocol.lock`."""
    protocol.lock(claim, using=using)


def heartbeat_many(marks: Sequence[tuple[Claim, int]], *, using: str = "worker") -> list[bool]:
    """Send a heartbeat for each (claim, progress) pair. Return a bool for each: False if lost or without progress."""
    return _written((Write(Verb.HEARTBEAT, claim, progress=mark) for claim, mark in marks), using=using)


def complete_many(outcomes: Sequence[tuple[Claim, str]], *, using: str = "worker") -> list[bool]:
    """Complete several claims. Return False for each claim that is no longer held."""
    return _written((Write(Verb.COMPLETE, claim, str(code)) for claim, code in outcomes), using=using)


def fail_many(outcomes: Sequence[tuple[Claim, str]], *, using: str = "worker") -> list[bool]:
    """Fail several claims. Return False for each claim that is no longer held."""
    return _written((Write(Verb.FAIL, claim, str(code)) for claim, code in outcomes), using=using)


def park_many(outcomes: Sequence[tuple[Claim, str]], *, using: str = "worker") -> list[bool]:
    """Park several claims as `unknown`. Return False for each claim that is no longer held."""
    return _written((Write(Verb.PARK, claim, str(code)) for claim, code in outcomes), using=using)


def quarantine_many(
    outcomes: Sequence[tuple[Claim, QuarantineReason]], *, faults: Sequence[str] = (), using: str = "worker"
) -> list[bool]:
    """Quarantine the items of several claims. Return a bool for each: False if the claim is lost or is past `begin`.

    `faults` optionally gives, for each claim, the path of the invalid field in its payload.
    """
    writes = (
        Write(Verb.QUARANTINE, claim, str(reason), detail={"path": faults[place] if faults else ""})
        for place, (claim, reason) in enumerate(outcomes)
    )
    return _written(writes, using=using)


def release_many(claims: Sequence[Claim], *, waiting: bool = False, using: str = "worker") -> list[State | None]:
    """Release claims. Return each item's new state, or None where the claim is lost or `begin` was already stamped."""
    return protocol.send([Write(Verb.RELEASE, claim, waiting=waiting) for claim in claims], using=using)


def _written(writes: Iterable[Write], *, using: str) -> list[bool]:
    return [state is not None for state in protocol.send(list(writes), using=using)]


@contextmanager
def run(name: str, parameters: Mapping[str, Any], *, using: str) -> Iterator[CursorWrapper]:
    """Execute the SQL statement called `name` in the file jobs.sql, and yield its cursor."""
    with LivesElsewhere.if_told(), connections[using].cursor() as cursor:
        cursor.execute(SQL[name], parameters)
        yield cursor
