"""The steps before a claim of a limited job type: assigning limit keys, and asking how many items the limits admit."""

import logging
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cache
from typing import NamedTuple, Protocol

from django.db import Error

from fencewatch.workitems.db.statements import fetch_row, fetch_value

log = logging.getLogger(__name__)

# A claim's result must fit into the socket's buffer, or a frozen worker would keep it from committing.
MOST_PER_CLAIM = 50
SWEEP_SHARE = 0.02  # of the time, while the sweep finds nothing
READ_SECONDS = 0.25  # for reading payloads from another store, before the worker claims again
RETRY_SECONDS = 10.0  # after that store has failed

_IS_LIMITED = "SELECT t.limits IS NOT NULL FROM fencewatch.job_type t WHERE t.name = %s"
_ROOM = "SELECT * FROM fencewatch.limit_room(%s, %b::bytea[], %b::smallint[], %b::timestamptz[], %s, %s, %b::bytea[])"
_NEXT_FREE = "SELECT * FROM fencewatch.next_free_key(%s, %s, %s::smallint, %s)"
_ASSIGN = (
    "SELECT * FROM fencewatch.assign_limit_keys_at("
    "%s, %b::bytea[], %b::smallint[], %b::timestamptz[], %s::text::timestamptz)"
)
_ASSIGN_FROM = "SELECT fencewatch.assign_limit_keys_from(%s, %s::text[], %s::text[], %b::bytea[])"


class Payloads(Protocol):
    """The reading side of a payload store."""

    def get(self, *, tenant_id: str, payload_ref: str) -> bytes | None:
        """Return the stored bytes, or None."""


class _Partition(Protocol):
    tenant_digest: bytes
    priority: int
    head: datetime
    free_key: bytes | None


class Room(NamedTuple):
    """A forecast of what a job type's limits admit. Only the claim itself decides."""

    places: int  # under the limits of the whole job type
    items: Sequence[int | None] | None  # for each partition, None if it is empty; None itself without places
    opens_in: float | None  # seconds until the first full period opens
    takes_over: bool  # an item with an expired lease is admitted


def is_limited(job_type: str, *, using: str) -> bool:
    """Return whether a job type has limits, according to the database."""
    return bool(fetch_value(_IS_LIMITED, [job_type], using=using))


def room(job_type: str, partitions: Sequence[_Partition], *, wanted: int, is_all: bool = False, using: str) -> Room:
    """Return how many of `wanted` items the limits admit. `is_all`: no other partition has admitted items."""
    free_keys = [one.free_key for one in partitions]
    return Room(*fetch_row(_ROOM, [job_type, *_arrays(partitions), wanted, is_all, free_keys], using=using))


def next_free_key(job_type: str, partition: _Partition, *, after: bytes, using: str) -> tuple[bytes | None, bool]:
    """Search some of a partition's limit keys. Return the last one read, or None at the end, and whether it is free."""
    key, is_free = fetch_row(_NEXT_FREE, [job_type, partition.tenant_digest, partition.priority, after], using=using)
    return key, bool(is_free)


def _arrays(partitions: Sequence[_Partition]) -> tuple[list[bytes], list[int], list[datetime]]:
    digests, priorities = [one.tenant_digest for one in partitions], [one.priority for one in partitions]
    return digests, priorities, [one.head for one in partitions]


@dataclass(slots=True)
class LimitKeys:
    """A process's search for the items of one job type that lack a limit key (limit_keys.sql).

    New items are at the end of their partition, which each step reads. A sweep from the newest item to the oldest finds
    the others. It runs at full speed while it finds some, and otherwise takes the fraction SWEEP_SHARE of the time.
    """

    job_type: str
    using: str
    _swept_to: str = "now"
    _sweep_at: float = field(default_factory=time.monotonic)
    _is_finding: bool = False
    _reads_at: float = 0.0
    _unread: dict[tuple[str, str], float] = field(default_factory=dict, repr=False)  # and when to try each again

    def assign(self, partitions: Sequence[_Partition], store: Payloads | None) -> bool:
        """Have keys assigned to some items, first those of `partitions`. Return whether to call again at once.

        Items whose payload is not in the database get their keys only if `store` is given.
        """
        while True:
            started = time.monotonic()
            sweeps = self._is_finding or started >= self._sweep_at
            asked = [self.job_type, *_arrays(partitions), self._swept_to if sweeps else None]
            assigned, is_crowded, found, has_more, sweep_from, elsewhere = fetch_row(_ASSIGN, asked, using=self.using)
            seconds = time.monotonic() - started
            read = self._read(elsewhere, store) if elsewhere and store is not None else 0
            if sweeps:
                self._is_finding = bool(found and assigned + read)
                if not (self._is_finding and has_more):
                    self._swept_to = sweep_from or "now"
                if not self._is_finding:
                    self._sweep_at = max(self._sweep_at, started - 1) + seconds / SWEEP_SHARE
            if is_crowded and assigned + read and not self._is_finding:
                self._swept_to, self._is_finding = "now", True
            if self._is_finding or read or sweep_from is None or time.monotonic() < self._sweep_at:
                return self._is_finding or read > 0
            partitions = ()

    def _read(self, items: Sequence[Sequence[str]], store: Payloads) -> int:
        """Read payloads from the store for a short time, and have their items' keys assigned. Return how many were."""
        started, failures = time.monotonic(), 0
        self._unread = {item: at for item, at in self._unread.items() if at > started}
        bodies: dict[tuple[str, str], bytes | None] = {}
        for tenant_id, operation_id, payload_ref in items:
            if not self._reads_at <= time.monotonic() < started + READ_SECONDS:
                break
            if (tenant_id, operation_id) in self._unread:
                continue
            try:
                bodies[tenant_id, operation_id] = store.get(tenant_id=tenant_id, payload_ref=payload_ref)
            except Error:
                raise
            except Exception as error:  # noqa: BLE001 - a store may raise anything, and the item waits for it
                log.warning("a payload of %s cannot be read for its limit (%s)", self.job_type, type(error).__name__)
                self._unread[tenant_id, operation_id] = time.monotonic() + RETRY_SECONDS
                failures += 1
        if failures and not bodies and time.monotonic() >= started + READ_SECONDS:  # it would hold up other job types
            self._reads_at = time.monotonic() + RETRY_SECONDS
        if not bodies:
            return 0
        given = [self.job_type, [one[0] for one in bodies], [one[1] for one in bodies], list(bodies.values())]
        return int(fetch_value(_ASSIGN_FROM, given, using=self.using) or 0)


@cache
def keys_of(job_type: str, using: str) -> LimitKeys:
    """Return this process's search for a job type's items that lack a limit key."""
    return LimitKeys(job_type, using)
