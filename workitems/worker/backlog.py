"""The order in which a worker claims one job type's due items: tenants in round-robin, and by priority within each."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from heapq import nsmallest
from itertools import count, islice
from operator import attrgetter

from fencewatch.workitems.protocol.lease import COUNTED, Claim, Partition
from fencewatch.workitems.worker.scheduler import LOWER_EVERY

TENANTS_AT_ONCE = 25  # in one claim, whose items then lie close together in the indexes
_MANY = 2**31 - 1

type Shares = dict[Partition, int]
type Allowance = Callable[[str], int]  # the most places for a tenant


class Backlog:
    """The partitions of one job type in which a worker has seen due items."""

    def __init__(self) -> None:
        self._tenants: dict[str, dict[int, Partition]] = {}  # by tenant and priority
        self._began: dict[Partition, datetime] = {}  # each partition's head when it was found
        self._served: Counter[str] = Counter()  # for each tenant, the number of its last turn
        self._lead: dict[str, int] = {}  # for each tenant, the places by which its highest priority is ahead
        self._numbers = count(1)

    def __bool__(self) -> bool:
        return bool(self._tenants)

    @property
    def priority(self) -> int:
        """Return the highest priority that waits."""
        return max(map(max, self._tenants.values()), default=0)

    @property
    def tenants(self) -> list[str]:
        """Return the tenants whose items wait."""
        return list(self._tenants)

    def continue_turns_of(self, earlier: Backlog) -> None:
        """Take over whose turn it is from the backlog that this one replaces, as at each wake-up under Celery."""
        self._served, self._lead, self._numbers = earlier._served, earlier._lead, earlier._numbers

    def exceeds(self, items: int) -> bool:
        """Return whether more than this many items wait."""
        return any((items := items - one.items) < 0 for of in self._tenants.values() for one in of.values())

    def add(self, partitions: Iterable[Partition]) -> None:
        """Remember the partitions that a poll has found."""
        for found in sorted(partitions, key=lambda found: (-found.priority, found.head)):
            of_tenant = self._tenants.setdefault(found.tenant_id, {})
            if found.items >= COUNTED:
                found.items = _MANY
            if (known := of_tenant.get(found.priority)) is None:
                of_tenant[found.priority], self._began[found] = found, found.head
            elif found.head <= known.head:  # the poll has seen all of its items
                known.head, known.items = found.head, found.items
            else:
                known.items = min(known.items + found.items, _MANY)

    def shares(self, places: int, allowance: Allowance | None = None) -> Shares:
        """Divide `places` equally among the tenants that are next in round-robin order, up to their `allowance`."""
        tenants = self._tenants
        chosen = self._next(min(places, TENANTS_AT_ONCE), allowance or (lambda _: _MANY))
        sizes = {name: min(sum(one.items for one in tenants[name].values()), most) for name, most in chosen.items()}
        places_of: dict[str, int] = {}
        for tenant in sorted(sizes, key=sizes.__getitem__):  # the others get the places that small ones do not need
            if sizes[tenant] > places // len(sizes):
                break
            places_of[tenant] = sizes.pop(tenant)
            places -= places_of[tenant]
        each, spare = divmod(places, len(sizes) or 1)
        places_of |= {tenant: each + (rank < spare) for rank, tenant in enumerate(sizes)}
        favoured = list(sizes)[:spare] if len(chosen) == len(tenants) else []
        for tenant in sorted(chosen, key=favoured.__contains__):  # those with a spare place go to the very back
            self._served[tenant] = next(self._numbers)
        shares: Shares = {}
        for tenant, share in places_of.items():
            shares |= self._by_priority(tenant, list(tenants[tenant].values()), share)
        return shares

    def _next(self, number: int, allowance: Allowance) -> dict[str, int]:
        """Return the tenants whose turn it is, each with its allowance. One that has none keeps its turn for later."""
        turn = self._served.__getitem__
        chosen = {tenant: allowance(tenant) for tenant in nsmallest(number, self._tenants, key=turn)}
        if all(chosen.values()):
            return chosen
        allowed = ((tenant, most) for tenant in sorted(self._tenants, key=turn) if (most := allowance(tenant)))
        return dict(islice(allowed, number))

    def _by_priority(self, tenant: str, partitions: list[Partition], places: int) -> Shares:
        """Give the places to the highest priorities, but every tenth to the lower one that has waited longest."""
        if len(partitions) == 1:
            return {partitions[0]: places}
        partitions.sort(key=attrgetter("priority"), reverse=True)
        owed = min(places, (self._lead.get(tenant, 0) + places) // LOWER_EVERY)
        oldest = min(partitions[1:], key=attrgetter("head"))
        shares = {oldest: min(owed, oldest.items)}
        places -= shares[oldest]
        for partition in partitions:
            share = min(places, partition.items - shares.get(partition, 0))
            shares[partition] = shares.get(partition, 0) + share
            places -= share
        return {partition: share for partition, share in shares.items() if share}

    def claimed(self, shares: Shares, claims: Sequence[Claim]) -> datetime | None:
        """Advance the partitions past the `claims` that were made with `shares`, and forget those that are empty.

        One may only seem so, since claims pass over locked items. Return the earliest time at which those were due.
        """
        taken: dict[tuple[str, int], list[Claim]] = {(one.tenant_id, one.priority): [] for one in shares}
        for claim in claims:
            taken.get((claim.tenant_id, claim.priority), []).append(claim)
        for partition in sorted(shares, key=attrgetter("priority"), reverse=True):
            self._count(partition, len(taken[partition.tenant_id, partition.priority]))
        emptied = []
        for (partition, share), mine in zip(shares.items(), taken.values(), strict=True):
            if mine:
                partition.head = max(partition.head, mine[-1].available_at or partition.head)
            partition.items -= len(mine)
            if len(mine) < share or partition.items <= 0:
                emptied.append(min(self._began[partition], partition.head))
                self._forget(partition)
        return min(emptied, default=None)

    def _count(self, partition: Partition, places: int) -> None:
        tenant, priorities = partition.tenant_id, self._tenants[partition.tenant_id]
        if len(priorities) > 1:
            gain = places if partition.priority == max(priorities) else -places * (LOWER_EVERY - 1)
            self._lead[tenant] = max(self._lead.get(tenant, 0) + gain, 0)

    def _forget(self, partition: Partition) -> None:
        of_tenant = self._tenants[partition.tenant_id]
        del self._began[partition]
        del of_tenant[partition.priority]
        if not of_tenant:
            del self._tenants[partition.tenant_id]
