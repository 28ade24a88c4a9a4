"""The division of a claim's places among tenants and priorities."""

import random
from collections import Counter
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from fencewatch.workitems.protocol.lease import COUNTED, Partition
from fencewatch.workitems.worker.backlog import Backlog

START = datetime(2026, 1, 1, tzinfo=UTC)


def partition(tenant, items, *, priority=0, minute=0):
    return Partition(tenant, tenant.encode(), priority, head=START + timedelta(minutes=minute), items=items)


def claim(backlog, places, left):
    """Claim as the database would, from the items that are `left` by tenant and priority."""
    shares, claims = backlog.shares(places), []
    assert 0 < sum(shares.values()) <= places
    for one, share in shares.items():
        taken = min(share, left[one.tenant_id, one.priority])
        left[one.tenant_id, one.priority] -= taken
        claims += [SimpleNamespace(tenant_id=one.tenant_id, priority=one.priority, available_at=one.head)] * taken
    backlog.claimed(shares, claims)
    return claims


@pytest.mark.parametrize("seed", range(20))
def test_every_item_is_claimed_and_no_waiting_tenant_falls_far_behind(seed):
    chance = random.Random(seed)
    left = Counter(
        {(f"t{chance.randrange(12)}", chance.choice([-5, 0, 0, 7])): chance.randint(1, 90) for _ in range(20)}
    )
    backlog, served, places = Backlog(), Counter(), chance.choice([1, 3, 12, 60])
    backlog.add(partition(tenant, items, priority=priority) for (tenant, priority), items in left.items())
    while backlog:
        served.update(one.tenant_id for one in claim(backlog, places, left))
        waiting = [served[tenant] for (tenant, _), items in left.items() if items]
        assert not waiting or max(served.values()) - min(waiting) <= 1
    assert left.total() == 0


def test_more_tenants_than_fit_one_claim_are_served_alike():
    backlog, left = Backlog(), Counter({(f"t{number}", 0): 10**6 for number in range(200)})
    backlog.add(partition(tenant, COUNTED) for tenant, _ in left)
    served = Counter(one.tenant_id for _ in range(16) for one in claim(backlog, 1_000, left))
    assert served == {tenant: 80 for tenant, _ in left}


def test_large_claims_give_a_tenth_to_the_lower_priority():
    backlog, left = Backlog(), Counter({("t", 0): 10**6, ("t", 1): 10**6})
    backlog.add([partition("t", COUNTED), partition("t", COUNTED, priority=1)])
    claims = [one for _ in range(100) for one in claim(backlog, 137, left)]
    assert Counter(one.priority for one in claims) == {1: 12_330, 0: 1_370}


def test_places_that_small_tenants_do_not_need_go_to_the_others():
    backlog = Backlog()
    backlog.add([partition("large", COUNTED), partition("small", 2), partition("middle", 30)])
    assert {one.tenant_id: share for one, share in backlog.shares(100).items()} == {
        "small": 2,
        "middle": 30,
        "large": 68,
    }
