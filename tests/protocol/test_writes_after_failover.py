"""Fenced writes after a failover has changed the timeline, and while the database is suspended."""

from collections.abc import Callable
from typing import Any

import pytest
from django.db import transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from tests.factories.failovers import lossless, redefine
from tests.factories.items import WORKER_VERBS, add_job_type, claim_one, enqueue, row
from tests.factories.people import add_person
from tests.factories.restores import suspend


def lock(claim: Claim) -> None:
    with transaction.atomic(using="worker"):
        protocol.lock(claim)


# Each relies on there being no later claim. The heartbeat does so because it starts a handler of target D.
AS_LAST_CLAIM: list[Callable[[Claim], object]] = [lock, *(WORKER_VERBS[one] for one in ("heartbeat", "begin", "fail"))]


def claimed(tenant: str, operation: str = "op-1", *, target: str = "D") -> Claim:
    add_job_type(target=target, max_attempts=1)
    enqueue(tenant, operation)
    return claim_one()


def test_a_claim_from_before_a_failover_goes_on_once_that_is_confirmed_as_lossless(
    tenants: tuple[str, str], superuser: Any
) -> None:
    claim = claimed(tenants[0])
    timeline = claim.fence >> 32
    redefine(superuser, "timeline", timeline + 1)
    for write in AS_LAST_CLAIM:
        with pytest.raises(OwnershipLost):
            write(claim)
    lossless((add_person("ada", None), add_person("ben", None)), timeline, timeline + 1)
    for write in AS_LAST_CLAIM:
        write(claim)
    assert row(tenants[0])["state"] == "failed_terminal"


def test_a_fence_base_above_the_timeline_is_not_taken_for_a_failover(tenants: tuple[str, str], superuser: Any) -> None:
    redefine(superuser, "fence_base", 7 << 32)
    claim = claimed(tenants[0])
    assert claim.fence > 7 << 32
    for write in AS_LAST_CLAIM:
        write(claim)
    assert row(tenants[0])["state"] == "failed_terminal"


@pytest.mark.parametrize("event", ["failover", "suspension"])
def test_a_running_handler_may_succeed_but_not_fail_and_no_other_starts(
    tenants: tuple[str, str], superuser: Any, event: str
) -> None:
    running, waiting = claimed(tenants[0], "running"), claimed(tenants[0], "waiting")
    protocol.heartbeat(running, progress=1)
    if event == "failover":
        redefine(superuser, "timeline", (running.fence >> 32) + 1)
    else:
        suspend(superuser)
    with pytest.raises(OwnershipLost):
        protocol.heartbeat(waiting, progress=1)
    with pytest.raises(OwnershipLost):
        protocol.fail(running, outcome_code="refused")
    protocol.heartbeat(running, progress=2)
    protocol.complete(running, outcome_code="done")
    assert row(tenants[0], "running")["state"] == "succeeded"


def test_releasing_the_last_attempt_during_a_suspension_makes_the_item_unknown(
    tenants: tuple[str, str], superuser: Any
) -> None:
    before, during = claimed(tenants[0], "before", target="C"), claimed(tenants[0], "during", target="C")
    assert protocol.release(before) is State.FAILED_TERMINAL
    suspend(superuser)
    assert protocol.release(during) is State.UNKNOWN
