"""Runs the keeper's rounds of retention and erasure on a mirror."""

from fencewatch.workitems.maintenance.periodic_tasks import TASKS
from tests.factories.tombstones import age_history


def keeper_works(attached, *, days=0):
    """Make the items `days` older, and let the keeper and the scans do all that is due then."""
    age_history(attached.ours, days=days)
    with attached.ours.transaction():
        attached.ours.execute("SET LOCAL ROLE fencewatch_owner; SET LOCAL fencewatch.syncs = 'on'")
        attached.ours.execute(f"UPDATE work_item SET updated_at = updated_at - interval '{days} days'")
    for _ in range(4):
        attached.ours.execute(
            "UPDATE erasure SET due_at = now() WHERE due_at IS NOT NULL; UPDATE erasure_item SET looked_at = NULL;"
            "UPDATE tombstone SET written_at = written_at - interval '2 hours'; SELECT begin_round(true);"
            "UPDATE tenant SET erased_since = erased_since - interval '2 hours'"
        )
        for task in TASKS:
            if task.name in ("retain", "erase", "forget"):
                task.load()()
        attached.scan()
    assert attached.said == []


def erase(attached, **chosen):
    """Start an erasure in the only tenant, and return the address of its page."""
    (tenant,) = attached.ours.execute("SELECT encode(tenant_digest, 'hex') FROM tenant").fetchone()
    address = attached.ada.post("/data/erase/", {"tenant": tenant, **chosen})["Location"]
    assert attached.ada.post(f"{address}start/", {"reason": "request 17"}).status_code == 303
    return address
