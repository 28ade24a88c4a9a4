"""Real workers at each of the four targets: paused until their lease is over, killed after the effect, or killed while
their write is on its way.

Effects are counted at the target itself, not by the item's state. MAX_EFFECTS says how many are allowed.
"""

import signal
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.worker import reconciler
from tests.factories.actions import EVIDENCE, act, seen
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import enqueue, state_and_outcome
from tests.factories.payment_provider import Provider, provider
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.second_person import decide, newest_request, send_request
from tests.faults.delays import Begins, Delay, at_once, delay
from tests.faults.targets import ALL, JOB_OF_TARGET, post_unasked
from tests.faults.worker_programs import ended, is_stopped
from tests.fixtures.cluster import ADDRESS, Database
from tests.fixtures.processes import StartProcess, wait_until

# The most effects that a target may see, by the number of decisions that the item may run. The enqueue is the first
# one.
MAX_EFFECTS: dict[Target, Callable[[int], int]] = {
    Target.A: lambda decisions: 1,  # a stale worker cannot commit its write
    Target.B: lambda decisions: 1,  # lower fences are rejected by the store, and a record is written once
    Target.C: lambda decisions: 1,  # the provider drops repeats of a key in its window
    Target.D: lambda decisions: decisions,  # at most one attempt for each decision
}


@dataclass
class Scenario:
    """The four targets, one tenant, and workers that run as processes."""

    tenant: str
    superuser: Any
    database: Database
    store_url: str
    provider: Provider
    start_process: StartProcess
    written: list[int]  # fences of the writes that the store accepted
    decisions: int = 1

    def start(self, target: Target, **variables: str) -> tuple[subprocess.Popen[bytes], Path]:
        addresses = {"STORE_URL": self.store_url, "PROVIDER_URL": self.provider.url}
        return self.start_process(
            "-m", "tests.faults.working", JOB_OF_TARGET[target].name, **{**addresses, **variables}
        )

    def work(self, target: Target) -> list[str]:
        """Run another worker until nothing is due. Returns how each of its claims ended."""
        return ended(*self.start(target))

    def effects(self, target: Target) -> int:
        """How often the target acted."""
        match target:
            case Target.A:
                return int(self.superuser.execute("SELECT count(*) FROM effect").fetchone()[0])
            case Target.B:
                return len(self.written)
            case Target.C:
                return len(self.provider.effects)
            case Target.D:
                return sum(method == "POST" for method, _ in self.provider.requests)

    def late_events(self) -> list[tuple[str, str | None, int]]:
        """The history entries of workers that had lost their claim: verb, outcome code, fence."""
        found = self.superuser.execute(
            "SELECT verb, outcome_code, fence FROM work_event"
            " WHERE verb IN ('late_outcome', 'rejected') ORDER BY event_id"
        )
        return list(found.fetchall())


@pytest.fixture
def scenario(
    tenants: tuple[str, str],
    database: Database,
    superuser: Any,
    store_url: str,
    written: list[int],
    start_process: StartProcess,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[Scenario]:
    superuser.execute(
        "CREATE TABLE effect (operation_id text, fence bigint); GRANT INSERT ON effect TO fencewatch_worker"
    )
    sync({job.name: job for job in ALL})
    with provider() as running:
        monkeypatch.setenv("STORE_URL", store_url)  # for the reconciler, which runs in this process
        monkeypatch.setenv("PROVIDER_URL", running.url)
        yield Scenario(tenants[0], superuser, database, store_url, running, start_process, written)


def stopped(
    scenario: Scenario, target: Target, *, at: str = "", **variables: str
) -> tuple[subprocess.Popen[bytes], Path]:
    """Start a worker that has its claim and is stopped right before its write, or at the point `at`."""
    point = at or ("before_transaction" if target == Target.A else "before_write")
    process, log = scenario.start(target, STOP_AT=point, STOP_WITH="SIGSTOP", **variables)
    wait_until(lambda: is_stopped(process), what=f"the worker stopped (see {log})", process=process)
    return process, log


@pytest.mark.parametrize("target", [Target.A, Target.B, Target.C])
def test_a_worker_that_was_paused_until_its_lease_ran_out_adds_no_effect_later(
    scenario: Scenario, target: Target
) -> None:
    enqueue(scenario.tenant, job=JOB_OF_TARGET[target])
    process, log = stopped(scenario, target)
    let_leases_run_out(scenario.superuser)
    assert scenario.work(target) == ["completed"]
    settled = row(scenario.tenant)
    assert (settled["state"], settled["attempts"], scenario.effects(target)) == ("succeeded", 2, 1)

    process.send_signal(signal.SIGCONT)

    assert ended(process, log) == ["lost"]
    assert scenario.effects(target) == MAX_EFFECTS[target](scenario.decisions) == 1
    assert row(scenario.tenant) == settled
    first = settled["fence"] - 1
    late_events: dict[Target, list[Any]] = {
        Target.A: [],  # it never acted, so it reports nothing
        Target.B: [("late_outcome", "refused_by_target", first)],
        Target.C: [("late_outcome", "paid", first)],
    }
    assert scenario.late_events() == late_events[target]
    assert scenario.provider.repeats == (target == Target.C), (
        "the late call reached the provider as a repeat of its key"
    )


def test_a_plain_call_that_was_paused_until_its_lease_ran_out_happens_once_and_is_left_to_a_person(
    scenario: Scenario,
) -> None:
    enqueue(scenario.tenant, job=JOB_OF_TARGET[Target.D])
    process, log = stopped(scenario, Target.D)
    let_leases_run_out(scenario.superuser)
    assert scenario.work(Target.D) == [], "no worker takes over an item that may have acted"
    assert protocol.sweep().unknown == 1
    parked = row(scenario.tenant)

    process.send_signal(signal.SIGCONT)

    assert ended(process, log) == ["lost"]
    assert scenario.effects(Target.D) == MAX_EFFECTS[Target.D](scenario.decisions) == 1
    voided = row(scenario.tenant)
    assert voided == parked | {
        "fence": parked["fence"] + 1,
        "outcome_code": "late_success",
        "updated_at": voided["updated_at"],
    }
    assert (parked["state"], parked["attempts"]) == ("unknown", 1)
    assert scenario.late_events() == [("late_outcome", "sent", parked["fence"])], "the person who decides reads this"
    assert scenario.work(Target.D) == []


@pytest.mark.parametrize("target", [Target.B, Target.C, Target.D])
def test_a_worker_that_was_paused_before_its_stamp_never_begins(scenario: Scenario, target: Target) -> None:
    """
    It cannot have acted, so the next worker runs even a plain call. The paused worker then fails to stamp `begin`.
    """
    enqueue(scenario.tenant, job=JOB_OF_TARGET[target])
    process, log = stopped(scenario, target, at="before_transaction")
    let_leases_run_out(scenario.superuser)
    if target == Target.D:
        assert protocol.sweep().queued == 1
    assert scenario.work(target) == ["completed"]
    settled = row(scenario.tenant)

    process.send_signal(signal.SIGCONT)

    assert ended(process, log) == ["lost"]
    assert scenario.effects(target) == MAX_EFFECTS[target](scenario.decisions) == 1
    assert scenario.provider.repeats == 0
    assert row(scenario.tenant) == settled
    assert scenario.late_events() == [("rejected", None, settled["fence"] - 1)]


@pytest.mark.parametrize("target", list(MAX_EFFECTS))
def test_after_a_worker_was_killed_after_its_effect_there_is_no_second_effect(
    scenario: Scenario, target: Target
) -> None:
    enqueue(scenario.tenant, job=JOB_OF_TARGET[target])
    process, log = scenario.start(target, STOP_AT="after_effect", STOP_WITH="SIGKILL")
    wait_until(lambda: process.poll() is not None, what=f"the worker died (see {log})")
    assert process.returncode == -signal.SIGKILL
    assert scenario.effects(target) == (target != Target.A), "the uncommitted effect of type A is lost with its worker"
    let_leases_run_out(scenario.superuser)

    if target == Target.D:
        assert scenario.work(target) == []
        assert protocol.sweep().unknown == 1
    assert scenario.work(target) == ([] if target == Target.D else ["completed"])

    assert scenario.effects(target) == MAX_EFFECTS[target](scenario.decisions) == 1
    expected_ends = {
        Target.A: ("succeeded", "refunded"),
        Target.B: ("succeeded", "found_posted"),
        Target.C: ("succeeded", "found_paid"),
        Target.D: ("unknown", None),
    }
    assert state_and_outcome(scenario.tenant) == expected_ends[target]
    assert scenario.work(target) == []


def kill_worker_during_its_write(scenario: Scenario, target: Target, proxy: Delay, **variables: str) -> None:
    """Kill a worker while the proxy holds back its write."""
    process, log = scenario.start(target, **variables)
    wait_until(proxy.is_holding, what=f"the write is on its way (see {log})", process=process)
    process.kill()
    process.wait(30)


def take_over(scenario: Scenario, target: Target) -> None:
    let_leases_run_out(scenario.superuser)
    assert scenario.work(target) == ["completed"]


def redrive_by_a_person(scenario: Scenario, target: Target) -> None:
    ada, digest = add_person("ada", scenario.tenant), bytes.fromhex(digest_of(scenario.tenant))
    assert act(ada, "revoke", digest, seen(scenario.tenant)).state_now == "unknown"
    assert act(ada, "reconcile", digest, seen(scenario.tenant)).outcome == "applied"
    job = JOB_OF_TARGET[target]
    assert reconciler.reconcile_waiting({job.name: job}, seconds=30) == 1
    assert state_and_outcome(scenario.tenant)[0] == "unknown", "the reconcile did not see the effect"
    assert act(ada, "redrive", digest, seen(scenario.tenant)).state_now == "queued"
    scenario.decisions += 1
    assert scenario.work(target) == ["completed"]


@pytest.mark.parametrize("meanwhile", [take_over, redrive_by_a_person])
@pytest.mark.parametrize("target", [Target.B, Target.C])
def test_a_late_write_adds_no_effect_after_another_workers_effect(
    scenario: Scenario, target: Target, meanwhile: Callable[[Scenario, Target], None]
) -> None:
    enqueue(scenario.tenant, job=JOB_OF_TARGET[target])
    server = urlsplit(scenario.store_url if target == Target.B else scenario.provider.url)
    with delay(str(server.hostname), server.port or 0) as proxy:
        address = {"STORE_URL" if target == Target.B else "PROVIDER_URL": f"http://127.0.0.1:{proxy.port}"}
        kill_worker_during_its_write(scenario, target, proxy, **address)
        meanwhile(scenario, target)
        settled = row(scenario.tenant)
        assert (settled["state"], scenario.effects(target)) == ("succeeded", 1)

        proxy.deliver()

    if target == Target.B:
        assert proxy.answer.startswith(b"HTTP/1.1 400"), proxy.answer
        assert b"ConditionalCheckFailedException" in proxy.answer
        assert scenario.written == [settled["fence"]]
    assert scenario.provider.repeats == (target == Target.C)
    assert scenario.effects(target) == MAX_EFFECTS[target](scenario.decisions) == 1
    assert row(scenario.tenant) == settled


def test_at_b_a_late_write_between_a_persons_verdict_and_the_redriven_write_is_the_only_effect(
    scenario: Scenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    Without a reconciler, a person's verdict allows the redrive, but the store learns nothing of it.

    So the late write of the first worker may arrive before that of the redriven item.
    """
    monkeypatch.setitem(JOB_OF_TARGET, Target.B, post_unasked)
    enqueue(scenario.tenant, job=post_unasked)
    server = urlsplit(scenario.store_url)
    ada, digest = add_person("ada", scenario.tenant), bytes.fromhex(digest_of(scenario.tenant))
    with delay(str(server.hostname), server.port or 0) as proxy:
        kill_worker_during_its_write(scenario, Target.B, proxy, STORE_URL=f"http://127.0.0.1:{proxy.port}")
        let_leases_run_out(scenario.superuser)  # the settle time starts at the end of the lease
        assert act(ada, "revoke", digest, seen(scenario.tenant)).state_now == "unknown"
        verdict = act(ada, "verdict", digest, seen(scenario.tenant), verdict="did_not_happen", evidence=EVIDENCE)
        assert (verdict.outcome, verdict.because) == ("applied", None)
        assert act(ada, "redrive", digest, seen(scenario.tenant)).state_now == "queued"
        scenario.decisions += 1
        process, log = stopped(scenario, Target.B)
        redriven = row(scenario.tenant)["fence"]

        proxy.deliver()

    assert proxy.answer.startswith(b"HTTP/1.1 200"), proxy.answer
    process.send_signal(signal.SIGCONT)
    assert ended(process, log) == ["parked"]
    assert state_and_outcome(scenario.tenant) == ("unknown", "ambiguous:already_written")
    assert scenario.effects(Target.B) == MAX_EFFECTS[Target.B](scenario.decisions) == 1
    assert scenario.written[0] < redriven


def at_commit(before: bytes, piece: bytes) -> bool:
    return b"INSERT INTO effect" in before and b"COMMIT" in piece


def at_lock(before: bytes, piece: bytes) -> bool:
    return b"fencewatch.lock_claims(" in piece


def through_proxy(proxy: Delay, database: Database) -> dict[str, str]:
    return {
        "FENCEWATCH_WORKER_DATABASE_URL": database.url("FENCEWATCH_WORKER_DATABASE_URL").replace(
            ADDRESS, f"127.0.0.1:{proxy.port}"
        )
    }


def delayed_refund(scenario: Scenario, begins: Begins) -> Any:
    host, _, port = ADDRESS.rpartition(":")
    return delay(host, int(port), begins=begins)


@pytest.mark.parametrize("arrives", [True, False])
def test_at_a_a_commit_on_its_way_keeps_other_workers_off_until_it_arrives_or_is_lost(
    scenario: Scenario, arrives: bool
) -> None:
    enqueue(scenario.tenant, job=JOB_OF_TARGET[Target.A])
    with delayed_refund(scenario, at_commit) as proxy:
        process, log = stopped(scenario, Target.A, **through_proxy(proxy, scenario.database))
        let_leases_run_out(scenario.superuser)  # now, because the worker will lock the row next
        process.send_signal(signal.SIGCONT)
        wait_until(proxy.is_holding, what=f"the commit is on its way (see {log})", process=process)
        process.kill()
        process.wait(30)
        assert scenario.work(Target.A) == [], "the lease is over, but the row is still locked"

        if arrives:
            proxy.deliver()
        else:
            proxy.lose()
            wait_until(partial(is_unlocked, scenario), what="the database released the lock")
    assert scenario.work(Target.A) == ([] if arrives else ["completed"])
    assert scenario.effects(Target.A) == MAX_EFFECTS[Target.A](scenario.decisions) == 1
    assert state_and_outcome(scenario.tenant) == ("succeeded", "refunded")
    assert row(scenario.tenant)["attempts"] == (1 if arrives else 2)


def is_unlocked(scenario: Scenario) -> bool:
    free = scenario.superuser.execute(
        "SELECT count(*) FROM (SELECT FROM work_item FOR UPDATE SKIP LOCKED) AS w"
    ).fetchone()
    return bool(free[0] == 1)


def test_at_a_a_transaction_that_arrives_after_a_takeover_finds_no_row(scenario: Scenario) -> None:
    enqueue(scenario.tenant, job=JOB_OF_TARGET[Target.A])
    with delayed_refund(scenario, at_lock) as proxy:
        kill_worker_during_its_write(scenario, Target.A, proxy, **through_proxy(proxy, scenario.database))
        take_over(scenario, Target.A)
        settled = row(scenario.tenant)

        proxy.deliver()

    assert b"{NULL}" in proxy.answer, proxy.answer  # no row is locked
    assert scenario.effects(Target.A) == MAX_EFFECTS[Target.A](scenario.decisions) == 1
    assert row(scenario.tenant) == settled


def test_at_d_a_late_call_and_a_redrive_make_at_most_one_effect_for_each_decision(scenario: Scenario) -> None:
    """The target cannot drop the late call. That is why a redrive needs a person's verdict and a second person."""
    ada, bob = add_person("ada", scenario.tenant), add_person("bob", scenario.tenant)
    enqueue(scenario.tenant, job=JOB_OF_TARGET[Target.D])
    server = urlsplit(scenario.provider.url)
    with delay(str(server.hostname), server.port or 0, begins=at_once) as proxy:
        kill_worker_during_its_write(scenario, Target.D, proxy, PROVIDER_URL=f"http://127.0.0.1:{proxy.port}")
        let_leases_run_out(scenario.superuser)
        assert protocol.sweep().unknown == 1
        digest = bytes.fromhex(digest_of(scenario.tenant))
        assert act(ada, "redrive", digest, seen(scenario.tenant)).outcome == "refused"
        verdict = act(ada, "verdict", digest, seen(scenario.tenant), verdict="did_not_happen", evidence=EVIDENCE)
        assert (verdict.outcome, verdict.because) == ("applied", None)
        assert act(ada, "redrive", digest, seen(scenario.tenant)).because == "second_person_needed"
        assert scenario.work(Target.D) == []
        assert scenario.effects(Target.D) == 0
        assert send_request(ada, "redrive", digest, seen(scenario.tenant)).outcome == "applied"
        assert decide(bob, newest_request(scenario.superuser)).outcome == "applied"
        scenario.decisions += 1

        assert scenario.work(Target.D) == ["completed"]
        settled = row(scenario.tenant)
        assert scenario.effects(Target.D) == 1

        proxy.deliver()

    assert scenario.effects(Target.D) == 2
    assert scenario.effects(Target.D) <= MAX_EFFECTS[Target.D](scenario.decisions)
    assert scenario.work(Target.D) == []
    assert scenario.effects(Target.D) == 2
    assert row(scenario.tenant) == settled
    assert (settled["state"], settled["attempts"]) == ("succeeded", 2)


def frozen_and_denied(scenario: Scenario) -> tuple[subprocess.Popen[bytes], Any, Any]:
    """Freeze an engine before its call. One person records that it did not happen, and asks another to run it again."""
    ada, bob = add_person("ada", scenario.tenant), add_person("bob", scenario.tenant)
    enqueue(scenario.tenant, job=JOB_OF_TARGET[Target.D])
    process, log = scenario.start_process(
        *("-m", "tests.faults.frozen_worker"),
        PROVIDER_URL=scenario.provider.url,
        STOP_AT="before_write",
        STOP_WITH="SIGSTOP",
    )
    wait_until(lambda: is_stopped(process), what=f"the worker stopped (see {log})", process=process)
    let_leases_run_out(scenario.superuser)
    assert protocol.sweep().unknown == 1
    digest = bytes.fromhex(digest_of(scenario.tenant))
    assert act(ada, "verdict", digest, seen(scenario.tenant), verdict="did_not_happen").outcome == "applied"
    assert send_request(ada, "redrive", digest, seen(scenario.tenant)).outcome == "applied"
    return process, bob, newest_request(scenario.superuser)


def thaw(scenario: Scenario, process: subprocess.Popen[bytes]) -> None:
    process.send_signal(signal.SIGCONT)
    wait_until(scenario.late_events, what="the worker has reported", process=process)
    process.terminate()
    assert process.wait(30) == 0


@pytest.mark.long
@pytest.mark.parametrize("agreed", [False, True])
def test_at_d_the_outcome_of_a_thawed_worker_stops_the_second_run(scenario: Scenario, agreed: bool) -> None:
    process, bob, request = frozen_and_denied(scenario)
    if agreed:
        assert decide(bob, request).state_now == "queued"
        scenario.superuser.execute("UPDATE work_item SET available_at = now() + interval '1 hour'")
    thaw(scenario, process)
    scenario.superuser.execute("UPDATE work_item SET available_at = now()")
    decide(bob, request)
    scenario.work(Target.D)
    assert scenario.effects(Target.D) == 1
    assert state_and_outcome(scenario.tenant) == ("unknown", "late_success")


@pytest.mark.long
def test_at_d_a_worker_that_thaws_after_the_second_run_makes_a_known_double_effect(scenario: Scenario) -> None:
    process, bob, request = frozen_and_denied(scenario)
    assert decide(bob, request).state_now == "queued"
    assert scenario.work(Target.D) == ["completed"]
    thaw(scenario, process)
    assert scenario.effects(Target.D) == 2
    assert "happened twice" in signed_in(bob).get("/").content.decode()
