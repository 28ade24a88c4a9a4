"""
If a handler or its process ends during the effect, the effect is in doubt. Nobody acts again before the system was
asked.
"""

from typing import Any

import pytest
from celery.exceptions import Ignore, Reject, Retry, SoftTimeLimitExceeded

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import InputRefused
from fencewatch.workitems.jobs import Target, Work, did_not_happen, happened
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import define_and_sync, enqueue, state_and_outcome

# Celery raises some of these in the middle of a handler; a handler may raise the others itself.
ENDS_THE_HANDLER = [
    SoftTimeLimitExceeded(),
    Ignore(),
    Reject(),
    Retry(),
    InputRefused("late"),
    TimeoutError(),
    MemoryError(),
    RecursionError(),
]
ENDS_THE_PROCESS = [SystemExit(), KeyboardInterrupt(), GeneratorExit()]


def acts_and_raises(error: BaseException, *, effects: list[int]) -> Any:
    def handler(work: Work) -> str:
        with work.effect():
            effects.append(work.fence)
            raise error

    return handler


def name_of(error: BaseException) -> str:
    return type(error).__name__


@pytest.mark.parametrize("error", ENDS_THE_HANDLER, ids=name_of)
def test_an_interrupted_plain_call_is_parked(tenants: tuple[str, str], database: Any, error: Exception) -> None:
    effects: list[int] = []
    job = define_and_sync(Target.D, acts_and_raises(error, effects=effects))
    enqueue(tenants[0], job=job)

    ran = run_one(job)

    assert ran is not None
    assert ran.ended == ClaimOutcome.PARKED
    assert state_and_outcome(tenants[0])[0] == "unknown"
    assert run_one(job) is None
    assert len(effects) == 1


@pytest.mark.parametrize("error", [e for e in ENDS_THE_HANDLER if not isinstance(e, InputRefused)], ids=name_of)
@pytest.mark.parametrize("target", [Target.B, Target.C])
def test_after_an_interrupted_effect_the_system_is_asked(
    tenants: tuple[str, str], database: Any, error: Exception, target: Target
) -> None:
    effects: list[int] = []
    job = define_and_sync(target, acts_and_raises(error, effects=effects), reconcile=lambda work: happened("found"))
    enqueue(tenants[0], job=job)

    ran = run_one(job)

    assert ran is not None
    assert ran.ended == ClaimOutcome.COMPLETED
    assert state_and_outcome(tenants[0]) == ("succeeded", "found")
    assert len(effects) == 1


@pytest.mark.parametrize("error", ENDS_THE_PROCESS, ids=name_of)
def test_after_the_process_ended_the_next_claim_asks_first(
    tenants: tuple[str, str], database: Any, superuser: Any, error: BaseException
) -> None:
    effects: list[int] = []
    asked_fences: list[int] = []

    def ask(work: Work) -> Any:
        asked_fences.append(work.fence)
        return happened("found")

    job = define_and_sync(Target.C, acts_and_raises(error, effects=effects), reconcile=ask)
    enqueue(tenants[0], job=job)
    with pytest.raises(type(error)):
        run_one(job)
    found = row(tenants[0])
    assert (found["state"], found["effect_fence"]) == ("claimed", found["fence"])
    assert asked_fences == []
    let_leases_run_out(superuser)

    run_one(job)

    assert asked_fences == [found["fence"] + 1]
    assert state_and_outcome(tenants[0]) == ("succeeded", "found")
    assert len(effects) == 1


@pytest.mark.parametrize("error", ENDS_THE_PROCESS, ids=name_of)
def test_after_the_process_ended_a_plain_call_is_left_to_a_person(
    tenants: tuple[str, str], database: Any, superuser: Any, error: BaseException
) -> None:
    effects: list[int] = []
    job = define_and_sync(Target.D, acts_and_raises(error, effects=effects))
    enqueue(tenants[0], job=job)
    with pytest.raises(type(error)):
        run_one(job)
    let_leases_run_out(superuser)

    assert run_one(job) is None
    assert protocol.sweep().unknown == 1
    assert run_one(job) is None
    assert len(effects) == 1


@pytest.mark.parametrize("error", [SoftTimeLimitExceeded(), SystemExit()], ids=name_of)
def test_a_handler_that_ends_before_its_effect_leaves_no_stamp(
    tenants: tuple[str, str], database: Any, superuser: Any, error: BaseException
) -> None:
    def is_ended(work: Work) -> str:
        raise error

    job = define_and_sync(Target.C, is_ended, reconcile=lambda work: did_not_happen())
    enqueue(tenants[0], job=job)
    if isinstance(error, Exception):
        ran = run_one(job)
        assert ran is not None
        assert ran.ended == ClaimOutcome.RELEASED
    else:
        with pytest.raises(SystemExit):
            run_one(job)
    assert row(tenants[0])["effect_fence"] is None


def test_the_doubt_of_a_worker_that_lost_its_claim_is_recorded(
    tenants: tuple[str, str], database: Any, superuser: Any
) -> None:
    """Its timeout after the takeover changes nothing, but is recorded as a late outcome."""

    def times_out_late(work: Work) -> str:
        with work.effect():
            if work.claim.worker != "first":
                return "paid"
            let_leases_run_out(superuser)
            second = run_one(job, worker="second")
            assert second is not None
            raise TimeoutError

    job = define_and_sync(Target.C, times_out_late)
    enqueue(tenants[0], job=job)

    ran = run_one(job, worker="first")

    assert ran is not None
    assert ran.ended == ClaimOutcome.LOST
    assert state_and_outcome(tenants[0]) == ("succeeded", "paid")
    assert superuser.execute("SELECT worker, outcome_code FROM work_event WHERE verb = 'late_outcome'").fetchall() == [
        ("first", "ambiguous:TimeoutError")
    ]
