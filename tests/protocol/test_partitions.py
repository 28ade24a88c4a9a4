"""Claims by partition: the due items of one job type, tenant and priority."""

import pytest

from fencewatch.workitems import protocol
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, guard_off


def partitions():
    return {(one.tenant_id, one.priority): one for one in protocol.due({JOB_TYPE: None})[JOB_TYPE].partitions}


def claim(shares, limit=10):
    return [one.operation_id for one in protocol.claim(job_type=JOB_TYPE, worker="w", limit=limit, shares=shares)]


def test_a_claim_takes_the_oldest_items_of_the_given_partitions_only(tenants):
    add_job_type()
    add_job_type("other.job")
    enqueue(tenants[0], "of another job type", job_type="other.job")
    enqueue(tenants[1], "of another tenant")
    enqueue(tenants[0], "of another priority", priority=-1)
    for number in range(3):
        enqueue(tenants[0], f"usual-{number}")
    enqueue(tenants[0], "urgent", priority=3)
    found = partitions()
    assert {key: one.items for key, one in found.items()} == {
        (tenants[0], -1): 1,
        (tenants[0], 0): 3,
        (tenants[0], 3): 1,
        (tenants[1], 0): 1,
    }
    usual = found[tenants[0], 0]
    usual.head = found[tenants[1], 0].head.replace(year=2020)
    assert claim({usual: 2, found[tenants[0], 3]: 5}) == ["urgent", "usual-0", "usual-1"]


def test_a_claim_skips_the_items_before_the_head(tenants):
    add_job_type()
    enqueue(tenants[0], "earlier")
    enqueue(tenants[1], "between")
    enqueue(tenants[0], "later")
    found = partitions()
    found[tenants[0], 0].head = found[tenants[1], 0].head
    assert claim({found[tenants[0], 0]: 5}) == ["later"]


def test_a_claim_takes_no_more_than_its_limit(tenants):
    add_job_type()
    for number in range(4):
        enqueue(tenants[number % 2], f"op-{number}")
    assert len(claim(dict.fromkeys(partitions().values(), 2), limit=3)) == 3


def test_items_of_target_d_are_claimed_one_at_a_time_unless_by_partition(tenants):
    add_job_type(target="D", max_attempts=1)
    for number in range(4):
        enqueue(tenants[number % 2], f"op-{number}")
    assert len(claim(None)) == 1
    assert len(claim(dict.fromkeys(partitions().values(), 2))) == 3


@pytest.mark.parametrize(
    "change",
    [
        "UPDATE job_type SET approve_first_run = true",
        "UPDATE job_type SET held_until = now() + interval '1 hour', held_reason = 'test'",
        "UPDATE work_item SET available_at = now() + interval '1 hour'",
        (
            "INSERT INTO tenant_move (tenant_digest, to_database, moves, rests_until)"
            " SELECT tenant_digest, 'other', 0, now() + interval '1 hour' FROM work_item"
        ),
    ],
)
def test_an_item_that_may_not_run_since_the_poll_is_not_claimed(tenants, superuser, change):
    add_job_type(target="D", max_attempts=1)
    enqueue(tenants[0])
    found = partitions()
    with guard_off(superuser):
        superuser.execute(change)
    assert claim({found[tenants[0], 0]: 1}) == []
