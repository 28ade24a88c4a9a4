"""
The primary is killed while workers work, and a synchronous standby is promoted. No acknowledged change is missing.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from threading import Thread
from typing import Any

import pytest
from django.db import OperationalError, connections

from fencewatch.workitems.jobs import JobType, Target, Work, happened
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.jobs.targets.idempotent_api import http, idempotent_call, look_up_by_key
from fencewatch.workitems.jobs.targets.plain_external import single_attempt
from fencewatch.workitems.worker import reconciler
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.actions import age_items
from tests.factories.failovers import lossless
from tests.factories.items import let_leases_run_out
from tests.factories.jobs import define_and_sync, enqueue, make_due, state_and_outcome
from tests.factories.payment_provider import Provider, provider
from tests.factories.people import add_person
from tests.fixtures.cluster import TENANTS
from tests.fixtures.processes import wait_until
from tests.fixtures.standby import Pair, replicated

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("synchronous failover")]

TENANT = next(iter(TENANTS))
ITEMS = 30  # of each job type
WORKERS = 2  # for each job type


class Load:
    """
    Items with effects at a provider and in the same database, their workers, and the changes that were acknowledged.
    """

    def __init__(self, pair: Pair, bank: Provider) -> None:
        self.pair, self.bank = pair, bank
        self.acknowledged: set[tuple[str, str, int]] = set()  # verb, operation, fence
        self.queued_at_death = 0  # items that no worker had claimed when the server died
        self._workers: list[Thread] = []
        self._client = http(base_url=bank.url, timeout=60.0)
        by_key = look_up_by_key(
            client=self._client,
            url=lambda work: f"/payments/{work.identity_key}",
            verdict=lambda response: happened("paid"),
        )
        pair.superuser.execute("CREATE TABLE effect (operation_id text); GRANT INSERT ON effect TO fencewatch_worker")
        limits: Any = {"backoff": 0, "settle": 0}
        self.pay = define_and_sync(Target.C, self._pay, name="load.pay", reconcile=by_key, **limits)
        self.refund = define_and_sync(Target.A, self._refund, name="load.refund", **limits)
        self.text = define_and_sync(Target.D, self._text, name="load.text", **limits)
        for number in range(ITEMS):
            enqueue(TENANT, f"pay-{number}", job=self.pay)
            enqueue(TENANT, f"refund-{number}", job=self.refund)

    def _pay(self, work: Work) -> str:
        self._note("claim", work)
        idempotent_call(work, client=self._client, url="/payments", json={})
        self._note("begin", work)
        return "paid"

    def _refund(self, work: Work) -> str:
        self._note("claim", work)
        with connections[work.using].cursor() as cursor:
            cursor.execute("INSERT INTO effect VALUES (%s)", [work.operation_id])
        return "refunded"

    def _text(self, work: Work) -> str:
        single_attempt(work, lambda: self._client.post("/texts", json={}).raise_for_status())
        return "sent"

    def _note(self, verb: str, work: Work) -> None:
        self.acknowledged.add((verb, work.operation_id, work.fence))

    def work(self, job: JobType) -> None:
        """Work until nothing is due or the server dies. A real worker process would end then too."""
        try:
            while ran := run_one(job):
                if ran.ended == ClaimOutcome.COMPLETED:
                    self.acknowledged.add(("complete", ran.claim.operation_id, ran.claim.fence))
        except OperationalError:
            pass
        finally:
            connections.close_all()

    def start_workers(self) -> None:
        self._workers = [
            Thread(target=self.work, args=[job]) for job in (self.pay, self.refund) for _ in range(WORKERS)
        ]
        for worker in self._workers:
            worker.start()

    def wait_for(self, changes: int) -> None:
        """Wait until the server has acknowledged so many changes to the workers."""
        wait_until(lambda: len(self.acknowledged) >= changes, what=f"{changes} changes")

    def fail_over(self) -> None:
        """Kill the primary while the workers work, and promote the standby."""
        self.pair.kill_primary()
        waiting = "SELECT count(*) FROM work_item WHERE state = 'queued' AND job_type <> 'load.text'"
        (self.queued_at_death,) = self.pair.on_standby.execute(waiting).fetchone() or (0,)
        self.pair.promote()
        for worker in self._workers:  # a worker that only had to write an outcome does so on the promoted server
            worker.join()

    def missing(self) -> set[tuple[str, str, int]]:
        """Acknowledged changes that the promoted server does not know."""
        known = self.pair.superuser.execute(
            "SELECT e.verb, w.operation_id, e.fence FROM work_event e JOIN work_item w USING (item_id)"
        )
        return self.acknowledged - set(known.fetchall())

    def finish(self) -> None:
        """Let new workers do the remaining items."""
        let_leases_run_out(self.pair.superuser)
        make_due(self.pair.superuser)
        self.work(self.pay)
        self.work(self.refund)

    def reconcile_late_successes(self) -> None:
        """The late success of a lost claim makes its item unknown. The scheduled reconcile ends it, without a person."""
        codes = self.pair.superuser.execute("SELECT outcome_code FROM work_item WHERE state = 'unknown'").fetchall()
        assert set(codes) <= {("late_success",)}
        age_items(self.pair.superuser, seconds=60)
        assert reconciler.schedule() == len(codes)
        reconciler.reconcile_waiting({self.pay.name: self.pay}, seconds=600)

    def states(self) -> Counter[str]:
        found = self.pair.superuser.execute("SELECT state FROM work_item WHERE job_type <> 'load.text'")
        return Counter(state for (state,) in found.fetchall())

    def effects(self) -> list[int]:
        """How often each item's effect happened, at the provider and in the database."""
        paid = Counter(key for method, key in self.bank.requests if method == "POST" and key)
        refunded = self.pair.superuser.execute("SELECT count(*) FROM effect GROUP BY operation_id").fetchall()
        return [*paid.values(), *(times for (times,) in refunded)]


@contextmanager
def loaded(backup: Path) -> Iterator[Load]:
    with replicated(backup) as pair, provider() as bank, registry.isolated():
        yield Load(pair, bank)


@pytest.fixture(scope="module")
def load(backup: Path) -> Iterator[Load]:
    """The state after the promotion, with some of the work done."""
    with loaded(backup) as made:
        made.pair.replicate_synchronously()
        for operation in ("text-1", "text-2"):
            enqueue(TENANT, operation, job=made.text)
        made.start_workers()
        made.wait_for(ITEMS)
        made.fail_over()
        yield made


def test_no_acknowledged_change_is_missing_and_every_item_is_done_once(load: Load) -> None:
    assert {verb for verb, _, _ in load.acknowledged} == {"claim", "begin", "complete"}
    assert load.missing() == set()
    assert load.queued_at_death, "the workers had finished before the server died"

    load.finish()

    assert load.states() == {"succeeded": 2 * ITEMS}
    assert load.effects() == [1] * 2 * ITEMS


def test_a_plain_call_runs_after_two_persons_confirmed_that_the_failover_lost_nothing(load: Load) -> None:
    ran = run_one(load.text)
    assert ran is not None
    assert ran.ended == ClaimOutcome.PARKED, "a lost claim may have made the call"

    lossless((add_person("ada", None), add_person("ben", None)), 1, 2)

    ran = run_one(load.text)
    assert ran is not None
    assert state_and_outcome(TENANT, ran.claim.operation_id) == ("succeeded", "sent")


@pytest.mark.long
@pytest.mark.parametrize("synchronous", [True, False])
def test_whenever_the_server_dies_each_item_ends_with_one_effect(backup: Path, synchronous: bool) -> None:
    """If the standby is asynchronous, it is cut off before the primary dies, so that it misses changes."""
    missed = 0
    for seed in range(25):
        moment = Random(seed)
        with loaded(backup) as load:
            if synchronous:
                load.pair.replicate_synchronously()
            load.start_workers()
            load.wait_for(moment.randrange(2 * ITEMS))
            if not synchronous:
                load.pair.cut_off_standby()
                load.wait_for(moment.randrange(4 * ITEMS))
            load.fail_over()
            missed += len(load.missing())
            load.finish()
            if not synchronous:
                load.reconcile_late_successes()
            assert load.states() == {"succeeded": 2 * ITEMS}, f"seed {seed}"
            assert load.effects() == [1] * 2 * ITEMS, f"seed {seed}"
    assert bool(missed) != synchronous
