"""A standby is promoted that misses some claims, which may have acted at their targets. No effect is repeated."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from threading import Event, Thread, current_thread
from typing import Any

import pytest
from django.db import OperationalError, connections

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import JobType, Work
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.jobs.targets.conditional_store import ACTED
from fencewatch.workitems.worker import reconciler
from fencewatch.workitems.worker.runner import ClaimOutcome, Ran, run_one
from tests.factories.actions import act, seen
from tests.factories.conditional_store import store, table
from tests.factories.items import row
from tests.factories.jobs import enqueue, state_and_outcome
from tests.factories.payment_provider import Provider, provider
from tests.factories.people import add_person, digest_of
from tests.faults import targets
from tests.faults.targets import ALL, TABLE, pay_out, post, refund, text
from tests.fixtures.cluster import TENANTS
from tests.fixtures.processes import wait_until
from tests.fixtures.standby import Pair, replicated

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("lost claims")]

TENANT = next(iter(TENANTS))
WAITING = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


class FirstWorker(Thread):
    """
    A worker on the server that dies. It claims one item and waits at a point of its handler until the test goes on.
    """

    def __init__(self, job: JobType, *, pause_at: str = "") -> None:
        super().__init__(daemon=True)
        self.job, self.pause_at = job, pause_at
        self.paused, self.may_go_on = Event(), Event()
        self.ran: Ran | OperationalError | None = None

    def run(self) -> None:
        try:
            self.ran = run_one(self.job, worker="host/1/first")
        except OperationalError as error:
            self.ran = error
        finally:
            connections.close_all()

    def finish(self) -> ClaimOutcome:
        self.may_go_on.set()
        self.join(60)
        assert isinstance(self.ran, Ran)
        return self.ran.ended


def reached(point: str) -> None:
    """Replaces `targets.reached`, which the handlers call at each point: lets a FirstWorker wait there."""
    worker = current_thread()
    if isinstance(worker, FirstWorker) and worker.pause_at == point:
        worker.paused.set()
        assert worker.may_go_on.wait(120)


@dataclass(kw_only=True)
class Scenario:
    """Two servers, the targets, and what only the first server knew when it died."""

    pair: Pair
    bank: Provider
    ledger: Any
    ada: Any
    first_workers: dict[str, FirstWorker] = field(default_factory=dict)  # by operation
    lost_fences: dict[str, int] = field(default_factory=dict)  # by operation: the fence that the dead server had given
    ran: dict[str, Ran] = field(default_factory=dict)

    def start(self, operation: str, job: JobType, *, pause_at: str = "") -> FirstWorker:
        worker = self.first_workers[operation] = FirstWorker(job, pause_at=pause_at)
        worker.start()
        return worker

    def next_worker(self, job: JobType, operation: str) -> Ran:
        """Let a worker on the promoted standby run this item. Returns how its claim ended."""
        while operation not in self.ran:
            ran = run_one(job, worker="host/2/next")
            assert ran is not None, "nothing is due"
            self.ran[ran.claim.operation_id] = ran
        return self.ran[operation]

    def requests_of(self, ran: Ran) -> list[str]:
        """The methods of all requests for this item that reached the provider."""
        key = work_of(ran, pay_out).identity_key
        return [method for method, key_of_request in self.bank.requests if key_of_request == key]

    def fence_of_effect(self, ran: Ran) -> int:
        """The fence with which the store accepted the effect."""
        found = self.ledger.get_item(TableName=TABLE, Key=targets.key(work_of(ran, post)))
        return int(found["Item"][ACTED]["N"])


def work_of(ran: Ran, job: JobType) -> Work:
    return Work(ran.claim, job, store=PostgresPayloads())


@pytest.fixture(scope="module")
def scenario(backup: Any) -> Iterator[Scenario]:
    """The state after the promotion. The standby was cut off before any of these items was claimed."""
    with (
        replicated(backup) as pair,
        store() as store_url,
        table(store_url, TABLE) as ledger,
        provider() as bank,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setenv("STORE_URL", store_url)
        patch.setenv("PROVIDER_URL", bank.url)
        patch.setattr(targets, "reached", reached)
        made = Scenario(pair=pair, bank=bank, ledger=ledger, ada=add_person("ada", TENANT))
        enqueue_items(made)
        pair.cut_off_standby()
        run_work_that_is_lost(made)
        pair.kill_primary()
        pair.promote()
        assert {row(TENANT, operation)["fence"] for operation in made.first_workers} == {0}, "the standby knows a claim"
        yield made
        for worker in made.first_workers.values():
            worker.may_go_on.set()
            worker.join(60)


def enqueue_items(scenario: Scenario) -> None:
    """Make the items that both servers know: queued ones, and an unknown one with a fresh answer "did not happen"."""
    scenario.pair.superuser.execute(
        "CREATE TABLE effect (operation_id text, fence bigint); GRANT INSERT ON effect TO fencewatch_worker"
    )
    sync({job.name: job for job in ALL})
    enqueue(TENANT, "redriven", job=pay_out)
    (claim,) = protocol.claim(job_type=pay_out.name, worker="host/1/first")
    protocol.begin(claim)
    protocol.park(claim, outcome_code="timeout")
    reconcile_unknown_item(scenario)
    for job, operations in [
        (pay_out, ["paid"]),
        (post, ["posted", "late"]),
        (text, ["sent"]),
        (refund, ["refunded", "cancelled", "unanswered"]),
    ]:
        for operation in operations:
            enqueue(TENANT, operation, job=job)


def reconcile_unknown_item(scenario: Scenario) -> None:
    assert press(scenario, "reconcile") is None
    assert reconciler.reconcile_waiting({pay_out.name: pay_out}, seconds=30) == 1


def press(scenario: Scenario, verb: str) -> str | None:
    """Let an operator use a verb on the unknown item. Returns the reason of a refusal."""
    digest = bytes.fromhex(digest_of(TENANT, "redriven"))
    return act(scenario.ada, verb, digest, seen(TENANT, "redriven")).because


def run_work_that_is_lost(scenario: Scenario) -> None:
    """Run the work that only the first server will know."""
    for operation, job, point in [
        ("paid", pay_out, "after_effect"),
        ("posted", post, "after_effect"),
        ("late", post, "before_write"),
        ("sent", text, "after_effect"),
    ]:
        assert scenario.start(operation, job, pause_at=point).paused.wait(60), operation
    assert scenario.start("refunded", refund).finish() == ClaimOutcome.COMPLETED
    assert press(scenario, "redrive") is None
    redriven = run_one(pay_out)
    assert redriven is not None
    assert (redriven.claim.operation_id, redriven.ended) == ("redriven", ClaimOutcome.COMPLETED)
    scenario.pair.replicate_synchronously()
    cancelled = claim_without_confirmation(scenario, "cancelled")
    scenario.pair.superuser.execute(f"SELECT pg_cancel_backend(pid) {WAITING}")
    cancelled.join(60)
    claim_without_confirmation(scenario, "unanswered")
    scenario.lost_fences.update(scenario.pair.superuser.execute("SELECT operation_id, fence FROM work_item").fetchall())


def claim_without_confirmation(scenario: Scenario, operation: str) -> FirstWorker:
    """Start a worker whose claim is written, but waits for the standby's confirmation."""
    worker = scenario.start(operation, refund)
    waits = f"SELECT count(*) {WAITING}"
    wait_until(
        lambda: scenario.pair.superuser.execute(waits).fetchone() == (1,), what="the claim waits for the standby"
    )
    return worker


def test_at_a_provider_the_next_worker_asks_and_does_not_pay_again(scenario: Scenario) -> None:
    ran = scenario.next_worker(pay_out, "paid")
    assert ran.claim.fence > scenario.lost_fences["paid"] > 0
    assert state_and_outcome(TENANT, "paid") == ("succeeded", "found_paid")
    settled = row(TENANT, "paid")

    assert scenario.first_workers["paid"].finish() == ClaimOutcome.LOST

    assert row(TENANT, "paid") == settled
    assert scenario.requests_of(ran) == ["POST", "GET"]


def test_at_a_store_the_next_worker_finds_what_a_lost_claim_wrote(scenario: Scenario) -> None:
    ran = scenario.next_worker(post, "posted")
    assert ran.claim.fence > scenario.lost_fences["posted"] > 0, "otherwise the store would refuse every later claim"
    assert state_and_outcome(TENANT, "posted") == ("succeeded", "found_posted")
    settled = row(TENANT, "posted")

    assert scenario.first_workers["posted"].finish() == ClaimOutcome.LOST

    assert row(TENANT, "posted") == settled
    assert scenario.fence_of_effect(ran) == scenario.lost_fences["posted"]


def test_at_a_store_the_late_write_of_a_lost_claim_is_refused(scenario: Scenario) -> None:
    ran = scenario.next_worker(post, "late")
    assert state_and_outcome(TENANT, "late") == ("succeeded", "posted")
    settled = row(TENANT, "late")

    assert scenario.first_workers["late"].finish() == ClaimOutcome.LOST

    assert row(TENANT, "late") == settled
    assert scenario.fence_of_effect(ran) == ran.claim.fence > scenario.lost_fences["late"] > 0


def test_a_plain_call_that_a_lost_claim_may_have_made_is_left_to_a_person(scenario: Scenario) -> None:
    assert scenario.next_worker(text, "sent").ended == ClaimOutcome.PARKED
    assert state_and_outcome(TENANT, "sent") == ("unknown", "no_reconciler")
    settled = row(TENANT, "sent")

    assert scenario.first_workers["sent"].finish() == ClaimOutcome.LOST

    voided = row(TENANT, "sent")
    assert voided == settled | {
        "fence": settled["fence"] + 1,
        "outcome_code": "late_success",
        "updated_at": voided["updated_at"],
    }
    assert scenario.bank.requests.count(("POST", "")) == 1
    assert run_one(text) is None, "no worker runs it again"
    late = "SELECT outcome_code, fence FROM work_event WHERE verb = 'late_outcome' AND item_id = %s"
    found = scenario.pair.superuser.execute(late, [settled["item_id"]]).fetchall()
    assert found == [("sent", scenario.lost_fences["sent"])], (
        "the person who decides reads what the first worker reported"
    )


def test_in_the_same_database_the_effect_is_lost_with_its_claim_and_happens_again(scenario: Scenario) -> None:
    ran = scenario.next_worker(refund, "refunded")
    assert (ran.ended, ran.claim.must_reconcile) == (ClaimOutcome.COMPLETED, False)
    found = scenario.pair.superuser.execute("SELECT fence FROM effect WHERE operation_id = 'refunded'").fetchall()
    assert found == [(ran.claim.fence,)]
    assert ran.claim.fence > scenario.lost_fences["refunded"] > 0


def test_after_a_failover_an_older_answer_allows_no_redrive(scenario: Scenario) -> None:
    assert state_and_outcome(TENANT, "redriven") == ("unknown", "timeout")
    assert press(scenario, "redrive") == "no_fresh_answer"
    assert press(scenario, "abandon") == "no_fresh_answer"

    reconcile_unknown_item(scenario)

    assert state_and_outcome(TENANT, "redriven") == ("succeeded", "found_paid")


def test_no_worker_holds_a_claim_that_the_standby_did_not_confirm(scenario: Scenario) -> None:
    assert scenario.first_workers["cancelled"].ran is None, "its wait was cancelled, so the worker has no claim"
    assert isinstance(scenario.first_workers["unanswered"].ran, OperationalError), "it waited until the server died"
    ran = scenario.next_worker(refund, "cancelled")
    assert (ran.ended, scenario.next_worker(refund, "unanswered").ended) == (
        ClaimOutcome.COMPLETED,
        ClaimOutcome.COMPLETED,
    )
    assert ran.claim.fence > scenario.lost_fences["cancelled"] > 0
