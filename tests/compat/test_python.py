"""Functions and arguments that format 1 had: they give the old results, and a claim that is over writes nothing."""

import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from django.db import transaction

from fencewatch.compat.protocol import claim_batch
from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadJobType, OwnershipLost
from fencewatch.workitems.jobs import Target, Work, worker
from fencewatch.workitems.states import QuarantineReason, State
from tests.compat.format_1 import shell
from tests.factories import jobs
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, let_leases_run_out, row
from tests.fixtures.cluster import Database

pytestmark = pytest.mark.filterwarnings("ignore::fencewatch.compat.OldSpellingWarning")
NORTH = "tenant-north"


@pytest.fixture
def claims(superuser: Any) -> list[protocol.Claim]:
    """Three claims of one batch, against the order of their keys. Another worker has taken over the second."""
    add_job_type()
    for operation in "cba":
        enqueue(NORTH, operation)
    found = claim_batch(job_type=JOB_TYPE, worker="host/1/old", limit=3)
    superuser.execute(
        "UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 s' WHERE operation_id = 'b'"
    )
    assert [claim.operation_id for claim in protocol.claim(job_type=JOB_TYPE, worker="host/2/new")] == ["b"]
    return found


@pytest.mark.parametrize(
    ("function", "given", "column", "written"),
    [
        ("complete_many", "paid", "state", "succeeded"),
        ("fail_many", "refused", "state", "failed_terminal"),
        ("park_many", "timeout", "state", "unknown"),
        ("quarantine_many", QuarantineReason.UNPARSEABLE, "state", "quarantined"),
        ("heartbeat_many", 7, "progress", 7),
    ],
)
def test_a_write_for_many_answers_in_the_callers_order(
    claims: list[protocol.Claim], function: str, given: Any, column: str, written: Any
) -> None:
    taken_over = row(NORTH, "b")
    assert getattr(protocol, function)([(claim, given) for claim in (*claims[1:], claims[0])]) == [False, True, True]
    assert [row(NORTH, operation)[column] for operation in "ac"] == [written, written]
    assert row(NORTH, "b") == taken_over


def test_a_claim_that_has_begun_is_neither_quarantined_nor_released(claims: list[protocol.Claim]) -> None:
    protocol.begin(claims[0])
    outcomes = [(claim, QuarantineReason.SCHEMA_INVALID) for claim in claims]
    assert protocol.quarantine_many(outcomes, faults=["/c type", "/b type", "/a type"]) == [False, False, True]
    assert row(NORTH, "a")["fault"] == "/a type"
    assert protocol.release_many(claims) == [None, None, None]


def test_released_claims_that_waited_cost_no_attempt(claims: list[protocol.Claim]) -> None:
    assert protocol.release_many(claims, waiting=True) == [State.QUEUED, None, State.QUEUED]
    assert row(NORTH, "a")["unspent_attempts"] == 1


def test_only_claims_that_still_wait_are_extended(claims: list[protocol.Claim]) -> None:
    protocol.heartbeat(claims[0], progress=1)
    before = [row(NORTH, operation)["lease_expires_at"] for operation in "cba"]
    assert protocol.extend_waiting(claims) == {claims[2]}
    after = [row(NORTH, operation)["lease_expires_at"] for operation in "cba"]
    assert [now > then for now, then in zip(after, before, strict=True)] == [False, False, True]


def test_hold_locks_only_under_a_claim_that_holds(claims: list[protocol.Claim], superuser: Any) -> None:
    with transaction.atomic(using="worker"):
        assert protocol.hold(claims[0]) is None
        free = superuser.execute("SELECT operation_id FROM work_item ORDER BY 1 FOR UPDATE SKIP LOCKED").fetchall()
        assert free == [("a",), ("b",)]
        with pytest.raises(OwnershipLost):
            protocol.hold(claims[1])


def batch_of(handler: Callable[[Work], str], target: Target = Target.C, **more: Any) -> Any:
    job = jobs.define_and_sync(target, handler, batch=3, **more)
    for operation in "abcd":
        jobs.enqueue(NORTH, operation, job=job)
    return job


@pytest.mark.usefixtures("database", "own_job_types")
@pytest.mark.parametrize("target", [Target.A, Target.C])
def test_a_batch_runs_one_item_after_the_other_until_it_is_stopped(target: Target) -> None:
    seen: list[str] = []
    job = batch_of(lambda work: seen.append(work.operation_id) or "done", target)
    ran = worker.run_batch(job, stop=lambda: len(seen) == 2)
    assert [(one.claim.operation_id, one.ended) for one in ran] == [
        ("a", "completed"),
        ("b", "completed"),
        ("c", "released"),
    ]
    assert [one.ended for one in worker.run_batch(job, limit=1)] == ["completed"]
    assert seen == ["a", "b", "c"]


@pytest.mark.usefixtures("own_job_types")
def test_a_death_costs_an_attempt_only_of_the_item_that_ran(superuser: Any) -> None:
    def die(work: Work) -> str:
        raise SystemExit

    job = batch_of(die)
    with pytest.raises(SystemExit):
        worker.run_batch(job)
    let_leases_run_out(superuser)
    assert {claim.operation_id for claim in claim_batch(job_type=job.name, worker="host/2/new", limit=3)} == set("abc")
    assert [row(NORTH, operation)["unspent_attempts"] for operation in "abc"] == [0, 1, 1]


@pytest.mark.usefixtures("database", "own_job_types")
def test_a_heartbeat_extends_the_claims_that_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    leases, clock = [], time.monotonic

    def slow(work: Work) -> str:
        leases.append(row(NORTH, "c")["lease_expires_at"])
        monkeypatch.setattr(time, "monotonic", lambda: clock() + 30)
        assert work.heartbeat(1)
        leases.append(row(NORTH, "c")["lease_expires_at"])
        return "done"

    worker.run_batch(batch_of(slow), stop=lambda: bool(leases))
    assert leases[1] > leases[0]


@pytest.mark.usefixtures("own_job_types")
def test_batch_keeps_its_limits_and_is_no_part_of_the_fingerprint() -> None:
    for target, batch in ((Target.C, 0), (Target.D, 2)):
        with pytest.raises(BadJobType, match="batch must be"):
            jobs.define(target, batch=batch)
    assert replace(job := jobs.define(Target.C, batch=5), batch=1).fingerprint == job.fingerprint


OLD_PROGRAM = """
import dataclasses, sys, time, django, pytest
django.setup()
from django.db import connections
from workitems.protocol.enqueue import NewItem
from workitems.protocol import *
from workitems import protocol, states
from workitems.jobs import Work, OwnershipLost, tasks
from workitems.jobs.targets import same_database
from workitems.oversight import audit
import dashboard.settings, fencewatch.workitems.audit.seals
from tests.factories import jobs

assert protocol is fencewatch.workitems.protocol and protocol.enqueue is fencewatch.enqueue and Work is fencewatch.Work
assert states.Target is fencewatch.Target and audit is fencewatch.workitems.audit.seals
assert dashboard.settings is sys.modules["fencewatch.dashboard.settings"]
with pytest.raises(ModuleNotFoundError):
    import workitems.jobs.nothing

job = jobs.define_and_sync(states.Target.A)
first, second = sorted(claim(job_type="test.job", worker="host/2/new", limit=5), key=lambda one: one.operation_id)
assert (first.attempts, second.attempts) == (2, 1), "a batch takes over leases that ran out"
with pytest.raises(OwnershipLost), same_database.fenced_transaction(dataclasses.replace(first, fence=first.fence - 1)):
    raise AssertionError("an old fence got in")
with same_database.fenced_transaction(first, using="worker") as nothing:
    assert nothing is None and connections["worker"].in_atomic_block
    assert complete_many([(first, "done")]) == [True]

beats = []
work = Work(second, job, store=None, deadline=time.monotonic() + 5, moved_on=lambda: beats.append(1))
assert work.seconds_left() <= 5
work.take_turn(in_batch=True)
assert beats == [1] and work.seconds_left() > 5
with same_database.fenced_transaction([work]) as held:
    assert held == [work]
assert tasks.sweep.apply().successful() and tasks.wake.s().task == "fencewatch.wake"
"""


@pytest.mark.programs
def test_old_imports_give_the_same_objects_and_take_both_kinds_of_call(database: Database, superuser: Any) -> None:
    add_job_type()
    enqueue(NORTH, "a")
    protocol.claim(job_type=JOB_TYPE, worker="host/1/dead")
    let_leases_run_out(superuser)
    enqueue(NORTH, "b")
    done = shell("python -", database.environment, typed=OLD_PROGRAM)
    assert done.returncode == 0, done.stderr
    assert row(NORTH, "a")["state"] == "succeeded"
    assert (
        done.stderr.count("fenced_transaction(claim, using=…) is an old spelling. Use fenced_transaction(works).") == 1
    )
    assert "<stdin>:5: OldSpellingWarning: import workitems is" in done.stderr


OLD_CLAIM = """
import django
django.setup()
from workitems.protocol import Claim
claim = Claim(**dict.fromkeys(Claim._fields[:16]), deadline=7.0)
print(claim[16:])
"""


@pytest.mark.programs
def test_a_claim_is_made_without_the_fields_that_came_later(database: Database) -> None:
    done = shell("python -", database.environment | {"DJANGO_SETTINGS_MODULE": "dashboard.settings"}, typed=OLD_CLAIM)
    assert done.stdout == "('', '', None, None, None, 7.0, None, None, 0, None)\n", done.stderr
