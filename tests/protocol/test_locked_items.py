"""A claim does not wait for an item that somebody else has locked."""

from datetime import timedelta
from typing import Any

from tests.factories.items import add_job_type, claim_one, enqueue, row


def test_a_claim_skips_a_locked_item_and_leases_the_next_one(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(lease=45)
    enqueue(tenants[0], "locked")
    enqueue(tenants[0], "free")
    with superuser.transaction():
        locking = "SELECT clock_timestamp() FROM work_item WHERE operation_id = 'locked' FOR UPDATE"
        (before,) = superuser.execute(locking).fetchone()
        claim = claim_one("host/1/aaaa")
        (after,) = superuser.execute("SELECT clock_timestamp()").fetchone()
    taken = row(tenants[0], "free")
    assert (claim.operation_id, taken["state"], taken["lease_owner"]) == ("free", "claimed", "host/1/aaaa")
    assert taken["fence"] == claim.fence > row(tenants[0], "locked")["fence"]
    assert before <= taken["lease_expires_at"] - timedelta(seconds=45) <= after
