"""Type E: work that may run twice without harm needs no stamp, and runs again without a question."""

from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs import SideEffect, Target, Work
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import define, define_and_sync, enqueue, run_once, state_and_outcome


def test_irreversible_work_is_refused() -> None:
    with pytest.raises(BadJobType, match="this one is irreversible"):
        define(Target.E, side_effect=SideEffect.IRREVERSIBLE)


def test_the_database_refuses_irreversible_work_too(superuser: Any, tenants: tuple[str, str]) -> None:
    define_and_sync(Target.E)
    with pytest.raises(Exception, match="harmless_is_reversible"):
        superuser.execute("UPDATE job_type SET side_effect = 'irreversible' WHERE target = 'E'")


def test_it_runs_again_after_its_worker_died(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.E)
    enqueue(tenants[0], job=job)
    protocol.heartbeat(protocol.claim(job_type=job.name, worker="gone")[0], progress=1)
    let_leases_run_out(superuser)
    assert run_once(job) == ClaimOutcome.COMPLETED
    assert state_and_outcome(tenants[0]) == ("succeeded", "done")


def test_it_is_tried_as_often_as_it_may_be_and_then_fails(tenants: tuple[str, str]) -> None:
    def fails(work: Work) -> str:
        raise ConnectionError

    job = define_and_sync(Target.E, fails, max_attempts=2, attempts_ceiling=2, backoff=0)
    enqueue(tenants[0], job=job)
    assert [run_once(job) for _ in range(2)] == [ClaimOutcome.RELEASED] * 2
    assert state_and_outcome(tenants[0]) == ("failed_terminal", "attempts_used_up")


def test_it_cannot_begin(tenants: tuple[str, str]) -> None:
    def begins(work: Work) -> str:
        work.begin()
        return "done"

    job = define_and_sync(Target.E, begins)
    enqueue(tenants[0], job=job)
    run_one(job)
    assert row(tenants[0])["effect_at"] is None
