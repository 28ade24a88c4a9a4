"""Lease: which worker has an item, and for how long other workers leave it alone. Safety comes from the fence."""

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from django.db import connections

from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.db.statements import fetch_all, statements, watch_replication
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.states import LEGACY, Target

PROTOCOL = statements(Path(__file__).with_name("protocol.sql"))
FOREIGN = "?"  # work_item.effect_system, after a worker or a job that may have acted under a key of its own


class Claim(NamedTuple):
    """One claim of one item, with the columns of the statement `claim`. Each later write of this worker carries it.

    `must_reconcile`: an earlier claim may have acted, so ask before acting.
    `window_from`: the first moment at which an earlier claim may have acted; None if none can have. The window of a
    type C key counts from here.
    `system`: where the job type acts now. `effect_system`: where an earlier claim acted.
    `traceparent`: the producer's place in its trace, if it has one.
    `available_at`: since when the item was due.
    `payload`: the payload, if it is small and the claim asked for it.
    `deadline`: the end of the lease on this host's monotonic clock. It is read before the claim is sent, so it is never
    too late.
    `idempotency_key`: None if the item has a key of the old form.
    `pending_seconds`: how long ago the provider first said that it is pending; None if it never did.
    """

    tenant_id: str
    operation_id: str
    job_type: str
    target: Target
    fence: int
    worker: str
    attempts: int
    max_attempts: int
    payload_ref: str
    payload_hash: bytes
    lease_seconds: int
    must_reconcile: bool
    cleared: bool
    op_digest: bytes
    first_effect_at: datetime | None
    window_from: datetime | None
    system: str = ""
    effect_system: str = ""
    traceparent: str | None = None
    payload: bytes | None = None
    available_at: datetime | None = None
    deadline: float = 0.0
    idempotency_key: str | None = None
    pending_seconds: float | None = None

    def __repr__(self) -> str:
        return f"<Claim {self.op_digest.hex()[:16]} fence {self.fence}>"  # no identifiers, since logs may hold this

    @property
    def held_by_others(self) -> bool:
        """Whether a foreign worker, or a job that went past `work`, may have acted under a key that we do not know."""
        return self.effect_system == FOREIGN

    @property
    def acted_elsewhere(self) -> bool:
        """Whether an earlier claim acted at another system. The present one cannot tell what became of it."""
        return self.effect_system not in ("", FOREIGN, self.system)


@dataclass(frozen=True, kw_only=True, slots=True)
class Swept:
    """How many items a sweep moved on, by their new state."""

    queued: int
    failed_terminal: int
    unknown: int


@dataclass(frozen=True, kw_only=True, slots=True)
class Due:
    """What workers can do of one job type: when the first queued item is due, and whether a lease has run out."""

    due_in: float | None  # seconds; below zero: it is due already; None: nothing is queued
    overdue: bool
    since: datetime  # the search found nothing that is due earlier
    seconds: float  # how long the database had searched by then


def claim(
    *,
    job_type: str,
    worker: str,
    limit: int = 1,
    alone: bool | None = None,
    fingerprint: str | None = None,
    with_payload: bool = False,
    since: datetime | None = None,
    takes_over: bool = True,
    using: str = "worker",
) -> list[Claim]:
    """Claim up to `limit` items of a job type that are due. An item of type D is claimed alone, whatever the limit.

    `alone`: until the claim has ended, this process runs nothing else. Only such a worker takes over items whose lease
    ran out, and it takes those first. A single claim is alone unless you say otherwise.
    `since`: leave out items that were due before this moment, which makes the search quick in a long backlog.
    Without `takes_over`, it does not search for leases that ran out.
    With a `fingerprint`, this works only while the database has that definition of the job type. If it is not certain
    that the claim was replicated, it is not returned, and its lease runs out.

    Raises: RuntimeError inside a transaction, because a claim has to be committed before a worker acts on it.
    BadJobType for `legacy`: rows without a job type are for workers with plain statements.
    See docs/start/concepts.md, "Lease" and "Fence".
    """
    if connections[using].in_atomic_block:
        raise RuntimeError("claim() was called inside a transaction; a claim must commit before anybody acts on it.")
    if job_type == LEGACY:
        raise BadJobType("legacy items have no job type: nobody here knows what would run them.")
    alone = limit == 1 if alone is None else alone
    wanted = {
        "job_type": job_type,
        "worker": worker,
        "alone": alone,
        "fingerprint": fingerprint,
        "with_payload": with_payload,
        "since": since,
    }
    marks.check_in(using=using)
    taken = take({**wanted, "overdue": True, "limit": limit}, using=using) if alone and takes_over else []
    if len(taken) < limit:
        taken += take({**wanted, "overdue": False, "limit": limit - len(taken)}, using=using)
    return taken


def take(parameters: Mapping[str, Any], *, using: str) -> list[Claim]:
    """Run the statement `claim`. Call `claim` instead, unless the transaction is rolled back in any case."""
    before = time.monotonic()
    with watch_replication(using) as watch, _one_trip(using):
        if parameters["limit"] > 1:
            connections[using].cursor().execute("SELECT fencewatch.await_turn(%s)", [parameters["job_type"]])
        cursor = connections[using].cursor()
        cursor.execute(PROTOCOL["claim"], parameters)
    rows = cursor.fetchall()
    if watch.unreplicated or not rows:
        return []
    rows.sort(key=lambda row: row[-4])  # by available_at: the statement returns them in no order
    target = Target(rows[0][3])
    deadline = before + rows[0][10]
    claims = [Claim._make((*row[:3], target, *row[4:-3], deadline, *row[-3:-1])) for row in rows]
    if not connections[using].in_atomic_block:
        marks.note(rows[-1][-1], using=using, item=claims[-1].op_digest, fence=claims[-1].fence)
    return claims


@contextmanager
def _one_trip(using: str) -> Iterator[None]:
    """Send several statements at once, in a transaction of their own. Their answers are there after the block."""
    with connections[using].wrap_database_errors, connections[using].connection.pipeline():
        yield


def due(job_types: Mapping[str, datetime | None], *, seconds_ago: float = 0, using: str = "worker") -> dict[str, Due]:
    """What workers can do now, by job type. A job type is missing if it is on hold.

    `job_types`: from which moment on to look for queued items of each; None: all of them, and for leases too. A
    lease counts as overdue if it ran out so many seconds ago.
    """
    marks.check_in(using=using)
    wanted = {"job_types": list(job_types), "since": list(job_types.values()), "seconds_ago": seconds_ago}
    return {
        name: Due(due_in=due_in, overdue=overdue, since=since, seconds=seconds)
        for name, due_in, overdue, since, seconds in fetch_all(PROTOCOL["due"], wanted, using=using)
    }


def sweep(*, limit: int = 1_000, using: str = "keeper") -> Swept:
    """Move on at most `limit` items whose lease and attempts are used up. Two sweeps may run at once.

    See docs/reference/states-and-actions.md, "States".
    """
    marks.check_in(using=using)
    moved = dict(fetch_all(PROTOCOL["sweep"], {"limit": limit}, using=using))
    return Swept(
        queued=moved.get("queued", 0), failed_terminal=moved.get("failed_terminal", 0), unknown=moved.get("unknown", 0)
    )
