"""The `claim` statement's conditions for selecting items and returning their payloads."""

from typing import Any

import pytest

from fencewatch import Limit
from fencewatch.workitems import protocol
from fencewatch.workitems.protocol import Claim, lease
from fencewatch.workitems.states import State
from tests.factories import limits
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue, let_leases_run_out, make_item, row


def claim(job_type: str = JOB_TYPE, **options: Any) -> list[Claim]:
    """Claim items to run side by side."""
    return protocol.claim(job_type=job_type, worker="first", limit=10, **options)


def take_over(job_type: str = JOB_TYPE, *, limited: bool = False) -> list[Claim]:
    return lease.take_over(
        job_type=job_type, worker="next", limit=1, fingerprint=None, with_payload=False, limited=limited
    )


def operations(claims: list[Claim]) -> list[str]:
    return [one.operation_id for one in claims]


def test_a_takeover_beside_others_passes_over_an_item_that_ran_alone(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    make_item(State.CLAIMED, tenants[0], "alone")
    enqueue(tenants[0], "beside others")
    claim()
    let_leases_run_out(superuser)
    assert operations(take_over()) == ["beside others"]
    assert claim_one().operation_id == "alone"


def test_a_limited_item_is_taken_over_beside_others_only_once(tenants: tuple[str, str], superuser: Any) -> None:
    limits.add(limits.limited(Limit(running=5)), tenants[0], "account")
    claim(limits.NAME)
    let_leases_run_out(superuser)
    assert len(take_over(limits.NAME, limited=True)) == 1
    let_leases_run_out(superuser)
    assert take_over(limits.NAME, limited=True) == []
    assert claim_one(job_type=limits.NAME).attempts == 3


def test_a_claim_passes_over_a_tenant_that_is_about_to_move(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    enqueue(tenants[0], "moves")
    enqueue(tenants[1], "stays")
    superuser.execute(
        "INSERT INTO tenant_move (tenant_digest, to_database, moves, rests_until)"
        " SELECT tenant_digest, 'other', 0, now() + interval '1 hour' FROM work_item WHERE operation_id = 'moves'"
    )
    assert operations(claim()) == ["stays"]
    superuser.execute("UPDATE tenant_move SET rests_until = now()")
    assert operations(claim()) == ["moves"]


def test_a_claim_passes_over_items_that_were_due_before_its_cursor(tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0], "earlier")
    enqueue(tenants[0], "later")
    assert operations(claim(since=row(tenants[0], "later")["available_at"])) == ["later"]
    assert operations(claim()) == ["earlier"]


@pytest.mark.parametrize("by_partition", [False, True])
def test_a_new_demand_for_approval_holds_back_first_runs_only(tenants: tuple[str, str], by_partition: bool) -> None:
    add_job_type(target="D", max_attempts=1)
    make_item(State.QUEUED, tenants[0], "claimed before")
    enqueue(tenants[0], "new")
    add_job_type(target="D", max_attempts=1, approve_first_run=True)
    shares = dict.fromkeys(protocol.due({JOB_TYPE: None})[JOB_TYPE].partitions, 2) if by_partition else None
    assert operations(claim(shares=shares)) == ["claimed before"]
    assert claim(shares=shares) == []


def test_a_claimed_item_does_not_use_up_the_share_of_its_partition(tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0], "first")
    enqueue(tenants[0], "second")
    shares = dict.fromkeys(protocol.due({JOB_TYPE: None})[JOB_TYPE].partitions, 1)
    assert [operations(claim(shares=shares)) for _ in range(2)] == [["first"], ["second"]]


def test_a_claim_returns_the_payload_of_each_item_up_to_8_kib(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    north, south = tenants
    bodies = {(north, "small"): b"n" * 8192, (south, "small"): b"s", (north, "large"): b"n" * 8193}
    for (tenant, name), body in bodies.items():
        superuser.execute(
            "INSERT INTO payload (tenant_id, payload_ref, body) VALUES (%s, %s, %s)", [tenant, name, body]
        )
        enqueue(tenant, name, payload_ref=name)
    found = {(one.tenant_id, one.operation_id): one.payload for one in claim(with_payload=True)}
    assert found == {**bodies, (north, "large"): None}
