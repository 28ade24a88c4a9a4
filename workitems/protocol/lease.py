"""Claiming items, and sweeping expired leases. A lease only delays takeover; safety comes from the fencing token."""

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from datetime import datetime
from functools import cache
from itertools import repeat
from operator import itemgetter
from pathlib import Path
from typing import Any, NamedTuple

from django.db import DatabaseError, connections

from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.db.statements import (
    ask_for_binary,
    fetch_all,
    filled,
    shortened,
    statements,
    watch_replication,
)
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.protocol import limits
from fencewatch.workitems.states import LEGACY, Target

PROTOCOL = statements(Path(__file__).with_name("protocol.sql"))
_LIMITED = statements(Path(__file__).with_name("limited_claim.sql"))
FOREIGN = "?"  # work_item.effect_system after a worker or job that may have used its own idempotency key
COUNTED = 5_000  # `due` counts the items of each partition only if fewer than this many are due
OLDEST: dict[str, Any] = {
    "lease": None,
    "limited": False,
    "by_partition": False,
    **{array: [] for array in ("digests", "priorities", "heads", "shares", "free_keys")},
}


class Claim(NamedTuple):
    """A worker's claim on one item, with its fence and lease. Every later write of the worker carries it.

    `must_reconcile`: an earlier claim may have acted, so reconcile before acting.
    `window_from`: the earliest time at which an earlier claim may have acted, or None. The time for which the provider
    remembers the idempotency key counts from here.
    `system`: the external system that the job type uses now. `effect_system`: the one that an earlier claim used.
    `traceparent`: the producer's trace context, if any. `available_at`: when the item became due.
    `payload`: the payload's bytes, if they are small and were requested.
    `deadline`: the lease's end on this host's monotonic clock, never later than its real end.
    `idempotency_key`: None if the item uses the first release's key, which `identifiers.identity_key` computes.
    `pending_seconds`: the time since the provider first reported the operation as pending, or None.
    `priority`: from -100 to 100; higher runs first. `claimed_at`: by the database's clock.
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
    priority: int = 0
    claimed_at: datetime | None = None

    def __repr__(self) -> str:
        return f"<Claim {self.op_digest.hex()[:16]} fence {self.fence}>"  # no identifiers, since logs may hold this

    @property
    def held_by_others(self) -> bool:
        """Return whether an earlier claim may have acted without our idempotency key, as a foreign worker would."""
        return self.effect_system == FOREIGN

    @property
    def acted_elsewhere(self) -> bool:
        """Return whether the job type has changed providers since an earlier claim acted. A lookup is then useless."""
        return self.effect_system not in ("", FOREIGN, self.system)


_COLUMNS = (*(name for name in Claim._fields if name != "deadline"), "lsn")  # that a claim statement returns


@dataclass(frozen=True, kw_only=True, slots=True)
class Swept:
    """The number of items with expired leases that `sweep` moved to each state. `digests` lists them by state."""

    queued: int
    failed_terminal: int
    unknown: int
    digests: Mapping[str, Sequence[bytes]] = field(default_factory=dict, compare=False, repr=False)


@dataclass(eq=False, slots=True)
class Partition:
    """The due items of one job type, tenant and priority."""

    tenant_id: str = field(repr=False)
    tenant_digest: bytes
    priority: int
    head: datetime  # none of them was due earlier
    items: int  # COUNTED: they were not counted
    free_key: bytes | None = field(default=None, repr=False)  # the last limit key that a search found not to be full


@dataclass(frozen=True, kw_only=True, slots=True)
class Due:
    """The available work of one job type: when its first queued item is due, and whether a lease has expired."""

    due_in: float | None  # seconds; negative: already due; None: nothing is queued
    overdue: bool
    since: datetime  # the query found nothing that is due earlier
    seconds: float  # how long the query had run by then
    at: datetime | None = None  # the database's time; `partitions` covers the items that were due by then
    partitions: Sequence[Partition] = ()


def claim(
    *,
    job_type: str,
    worker: str,
    limit: int = 1,
    alone: bool | None = None,
    fingerprint: str | None = None,
    lease: int | None = None,
    with_payload: bool = False,
    since: datetime | None = None,
    shares: Mapping[Partition, int] | None = None,
    takes_over: bool = True,
    limited: bool | None = None,
    store: limits.Payloads | None = None,
    using: str = "worker",
) -> list[Claim]:
    """Claim up to `limit` due items of a job type. Without `shares`, items of target D are claimed one at a time.

    `alone` promises that this process runs nothing else until the claim ends; it defaults to `limit == 1`. Only then
    are expired leases taken over (first, unless `takes_over` is false), because such an item may crash its worker.
    `shares` says how many items to take from which partitions. Without it the oldest items are taken, whatever their
    tenant and priority; `since` then skips those that were due earlier, which keeps the query fast. `fingerprint` is the
    hash of the job type's definition; if the database has another, nothing is claimed. A claim that may not have reached
    the synchronous standby is not returned, and its lease expires. `lease` shortens the job type's lease, in seconds.

    Only items that the job type's limits admit are claimed, at most 50 at once. `limited` says whether it has any, which
    saves a query. A limit by an argument needs the payload `store`, unless payloads are in the database.

    Raises: RuntimeError inside a transaction, because a claim must commit before a worker acts on it. BadJobType for
    `legacy`, whose rows belong to foreign workers.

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
        "lease": lease,
        "with_payload": with_payload,
        "since": since,
    }
    marks.check_in(using=using)
    takes_over &= alone
    if not limited:
        ordinary = wanted if shares is None else wanted | _by_partition(shares)
        taken = take({**ordinary, "overdue": True, "limit": limit}, using=using) if takes_over else []
        left = limit - len(taken) if shares is None else min(limit - len(taken), sum(shares.values()))
        if left > 0:
            taken += take({**ordinary, "overdue": False, "limit": left}, using=using)
        if taken or limited is not None or not limits.is_limited(job_type, using=using):
            return taken
    limit = min(limit, limits.MOST_PER_CLAIM)
    taken = _take_limited(job_type, wanted, limit, shares, takes_over=takes_over, store=store, using=using)
    return _with_payloads(taken, using=using) if taken and with_payload else taken


def take_over(
    *,
    job_type: str,
    worker: str,
    limit: int,
    fingerprint: str | None,
    lease: int | None = None,
    with_payload: bool,
    limited: bool,
    store: limits.Payloads | None = None,
    using: str = "worker",
) -> list[Claim]:
    """Claim up to `limit` first takeovers of a job type, to run side by side. Under limits, claim at most one.

    One of them may have crashed its worker, so run no other items in this process. The arguments are those of `claim`.
    """
    marks.check_in(using=using)
    if limited:
        limits.keys_of(job_type, using).assign((), store)
    wanted = {"job_type": job_type, "worker": worker, "limit": limit, "fingerprint": fingerprint, "limited": limited}
    return take(
        {
            **wanted,
            "lease": lease,
            "overdue": True,
            "alone": False,
            "with_payload": with_payload and not limited,
            "since": None,
        },
        using=using,
    )


def _with_payloads(claims: list[Claim], *, using: str) -> list[Claim]:
    references = {"tenants": [one.tenant_id for one in claims], "refs": [one.payload_ref for one in claims]}
    try:
        bodies = fetch_all(_LIMITED["small_payloads"], references, using=using)
    except DatabaseError:  # the claims have committed, and each can still read its payload
        return claims
    return [one._replace(payload=body) for one, (body,) in zip(claims, bodies, strict=True)]


def _by_partition(shares: Mapping[Partition, int]) -> dict[str, Any]:
    return {
        "by_partition": True,
        "digests": [partition.tenant_digest for partition in shares],
        "priorities": [partition.priority for partition in shares],
        "heads": [partition.head for partition in shares],
        "shares": list(shares.values()),
        "free_keys": [partition.free_key for partition in shares],
    }


def _take_limited(
    job_type: str,
    wanted: Mapping[str, Any],
    limit: int,
    shares: Mapping[Partition, int] | None,
    *,
    takes_over: bool,
    store: limits.Payloads | None,
    using: str,
) -> list[Claim]:
    """Claim the items that a job type's limits admit. Without `shares`, begin with the oldest partition."""
    wanted = {**wanted, "limited": True, "with_payload": False}  # see limits.MOST_PER_CLAIM
    keys = limits.keys_of(job_type, using)
    taken = []
    if takes_over:
        keys.assign((), store)
        taken = take({**wanted, "overdue": True, "limit": limit}, using=using)
    has_more = len(taken) < limit
    if has_more and shares is None:
        found = due({job_type: None}, using=using).get(job_type)
        oldest_first = sorted(found.partitions if found else (), key=lambda partition: partition.head)
        while has_more and oldest_first and not taken and limits.room(job_type, (), wanted=1, using=using).places:
            has_more = keys.assign(oldest_first, store)
            every = _by_partition(dict.fromkeys(oldest_first, limit))
            taken = take({**wanted, **every, "overdue": False, "limit": limit}, using=using)
    elif has_more and shares:
        taken += take({**wanted, **_by_partition(shares), "overdue": False, "limit": limit - len(taken)}, using=using)
    return taken


def take(parameters: Mapping[str, Any], *, using: str) -> list[Claim]:
    """Claim items without the safety checks of `claim`. Other callers must roll their transaction back afterwards."""
    before, parameters = time.monotonic(), {**OLDEST, **parameters}
    # A limited claim takes turns by itself. A worker that froze in the middle of a pipeline would keep that lock.
    connection, takes_turn = connections[using], parameters["limit"] > 1 and not parameters["limited"]
    with watch_replication(using) as watch, _one_trip(using) if takes_turn else nullcontext():
        if takes_turn:
            connection.cursor().execute("SELECT fencewatch.await_turn(%s)", [parameters["job_type"]])
        cursor = connection.cursor()
        ask_for_binary(cursor)
        cursor.execute(
            _claim_text(parameters["overdue"], parameters["by_partition"], parameters["limited"]), parameters
        )
    rows = cursor.fetchall()
    if watch.unreplicated or not rows:
        return []
    rows.sort(key=itemgetter(_COLUMNS.index("available_at")))  # the statement returns no order
    rows.sort(key=itemgetter(_COLUMNS.index("priority")), reverse=True)
    claims = _claims_of(rows, before=before)
    if not connection.in_atomic_block:
        marks.note(rows[-1][-1], using=using, item=claims[-1].op_digest, fence=claims[-1].fence)
    return claims


def _claims_of(rows: Sequence[Sequence[Any]], *, before: float) -> list[Claim]:
    """Convert the rows of one claim statement, which was sent at the monotonic time `before`."""
    columns: dict[str, Iterable[Any]] = dict(zip(_COLUMNS, zip(*rows, strict=True), strict=True))
    first = dict(zip(_COLUMNS, rows[0], strict=True))
    first |= {"target": Target(first["target"]), "deadline": before + first["lease_seconds"]}
    columns |= {name: repeat(first[name]) for name in ("job_type", "target", "worker", "system", "deadline")}
    return list(map(Claim._make, zip(*(columns[name] for name in Claim._fields), strict=False)))


@cache
def _claim_text(overdue: bool, by_partition: bool, limited: bool) -> str:
    """Return the claim statement with its choices as constants, so that the plan has only the branch that is used."""
    text = filled(PROTOCOL["claim"], overdue=str(overdue), by_partition=str(by_partition), limited=str(limited))
    return shortened(filled(_LIMITED["claim_limited"], claim=text) if limited else text)


@contextmanager
def _one_trip(using: str) -> Iterator[None]:
    """Pipeline the block's statements into one round trip and one transaction. Results are available afterwards."""
    with connections[using].wrap_database_errors, connections[using].connection.pipeline():
        yield


def due(
    job_types: Mapping[str, datetime | None], *, seconds_ago: float = 0, most: int | None = None, using: str = "worker"
) -> dict[str, Due]:
    """Return a `Due` for each job type that is not paused: when its next item is due, and whether a lease has expired.

    `job_types` maps each name to the earliest due time to search from. A time of None searches all queued items, and
    expired leases too. Only leases that expired at least `seconds_ago` seconds ago count. Items are counted only
    if fewer than `most` are due, by default COUNTED.
    """
    marks.check_in(using=using)
    wanted = {"job_types": list(job_types), "since": list(job_types.values()), "seconds_ago": seconds_ago}
    found: dict[str, Due] = {}
    partitions: dict[str, list[Partition]] = {name: [] for name in job_types}
    for name, due_in, overdue, since, seconds, at, *key, items in fetch_all(
        PROTOCOL["due"], {**wanted, "most": most or COUNTED}, using=using
    ):
        found[name] = Due(
            due_in=due_in, overdue=overdue, since=since, seconds=seconds, at=at, partitions=partitions[name]
        )
        if key[0] is not None:
            partitions[name].append(Partition(key[0], key[1], key[2], head=key[3], items=items or COUNTED))
    return found


def overdue(job_types: Iterable[str], *, first: bool, seconds_ago: float = 0, using: str = "worker") -> set[str]:
    """Return the job types that are not paused, and have a lease that expired at least `seconds_ago` seconds ago.

    With `first`, only first takeovers count (`is_first_takeover` in earlier_claims.sql). Otherwise only the others do.
    """
    wanted = {"job_types": list(job_types), "first": first, "seconds_ago": seconds_ago}
    return {name for (name,) in fetch_all(PROTOCOL["overdue"], wanted, using=using)}


def sweep(*, limit: int = 1_000, using: str = "keeper") -> Swept:
    """Requeue, fail or mark as unknown up to `limit` items with an expired lease and no attempts left.

    Sweeps may run concurrently. See docs/reference/states-and-actions.md, "States".
    """
    marks.check_in(using=using)
    moved = dict(fetch_all(PROTOCOL["sweep"], {"limit": limit}, using=using))
    counts = {state: len(moved.get(state, ())) for state in ("queued", "failed_terminal", "unknown")}
    return Swept(**counts, digests=moved)
