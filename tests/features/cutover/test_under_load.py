"""A separate Celery application is cut over, back, and forward again while a producer goes on."""

import json
import random
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from threading import Event, Thread
from typing import Any

import pytest
from django.core.management import call_command
from django.db import connections

from fencewatch.workitems.jobs import Job
from tests.factories.items import let_leases_run_out
from tests.factories.payment_provider import Provider
from tests.fixtures.brokers import Broker
from tests.fixtures.processes import StartProcess, wait_until


class Producer(Thread):
    """It refunds invoices one after the other. Now and then somebody clicks twice, or an old request comes again."""

    def __init__(self, job: Job, tenant: str, *, done: Callable[[], int]) -> None:
        super().__init__(daemon=True)
        self.enqueued: list[int] = []
        self._job, self._tenant, self._done, self._ends = job, tenant, done, Event()

    def run(self) -> None:
        chance = random.Random(30)
        while not self._ends.wait(0.005):
            # On a busy machine, the producer does not run away from the workers.
            again = self.enqueued and (chance.random() < 0.3 or len(self.enqueued) > self._done() + 50)
            invoice_id = chance.choice(self.enqueued[-50:]) if again else len(self.enqueued) + 1
            answer = self._job.enqueue(key=str(invoice_id), tenant=self._tenant, invoice_id=invoice_id)
            assert answer.outcome == ("replay" if again else "enqueued")
            if not again:
                self.enqueued.append(invoice_id)
        connections.close_all()

    def end(self) -> None:
        self._ends.set()
        self.join()


@pytest.fixture
def paid(bank: Provider) -> Callable[[], Counter[tuple[str, int]]]:
    """How often each invoice was paid back, by path. Only the new path sends a key, and the provider drops its repeats."""
    payments: list[tuple[str, int]] = []

    def act(key: str, body: Any) -> None:
        if key not in bank.effects:
            payments.append(("new" if key else "old", json.loads(body)["invoice_id"]))
        if key:
            bank.effects[key] = body

    bank.act = act  # type: ignore[method-assign]
    return lambda: Counter(payments)


@pytest.fixture
def workers(refund: Job, start_process: StartProcess, broker: Broker, bank: Provider) -> Callable[[], tuple[Any, Path]]:
    """The shop's own Celery worker runs. Each call starts a worker of Fencewatch."""
    variables = {"SHOP_BROKER_URL": broker.url, "PROVIDER_URL": bank.url}
    # Without these settings, Celery would load the application that wakes Fencewatch's own workers.
    variables_of_shop = {**variables, "DJANGO_SETTINGS_MODULE": None}
    start_process(
        "-m", "celery", "--app", "tests.features.cutover.shop", "worker", "--concurrency", "2", **variables_of_shop
    )
    return lambda: start_process(
        "manage.py", "worker", "--concurrency", "8", FENCEWATCH_JOB_MODULES="tests.features.cutover.jobs", **variables
    )


def switch(verb: str, *more: str) -> None:
    call_command("job_type", verb, "shop.refund", "--reason", "the test goes on", *more)


def more_of(path: str, paid: Callable[[], Counter[tuple[str, int]]], log: Path) -> None:
    """Wait until this path has run some more operations."""

    def number() -> int:
        return sum(of == path for of, _ in paid())

    known = number()
    wait_until(lambda: number() > known + 20, what=f"the {path} path ran (see {log})")


def test_each_operation_runs_once_while_its_job_is_cut_over_and_back_and_forward_again(
    tenants: tuple[str, str],
    refund: Job,
    workers: Callable[[], tuple[Any, Path]],
    paid: Callable[[], Counter[tuple[str, int]]],
) -> None:
    _, log = workers()
    producer = Producer(refund, tenants[0], done=lambda: len(paid()))
    producer.start()

    more_of("old", paid, log)
    switch("cut-over", "--anyway")
    more_of("new", paid, log)
    switch("switch-back")
    more_of("old", paid, log)
    switch("cut-over", "--anyway")
    more_of("new", paid, log)
    producer.end()

    wait_until(lambda: len(paid()) >= len(producer.enqueued), what=f"every operation ran (see {log})")
    assert Counter(invoice for _, invoice in paid().elements()) == Counter(producer.enqueued)


@pytest.mark.long
def test_workers_that_are_killed_between_switches_repeat_and_lose_nothing(
    tenants: tuple[str, str],
    refund: Job,
    workers: Callable[[], tuple[Any, Path]],
    paid: Callable[[], Counter[tuple[str, int]]],
    superuser: Any,
) -> None:
    producer = Producer(refund, tenants[0], done=lambda: len(paid()) + len(states().get("unknown", ())))

    def states() -> dict[str, list[int]]:
        found = superuser.execute("SELECT state, split_part(operation_id, '/', 2)::int FROM work_item").fetchall()
        return {state: [number for of, number in found if of == state] for state, _ in found}

    producer.start()
    for _ in range(5):
        for verb, path in (("switch-back", "old"), ("cut-over", "new")):
            worker, log = workers()
            if paid():  # it starts on the old path
                switch(verb, *(["--anyway"] if verb == "cut-over" else []))
            more_of(path, paid, log)
            worker.kill()
            let_leases_run_out(superuser)
    producer.end()
    workers()

    wait_until(lambda: not {"queued", "claimed"} & states().keys(), what="every operation has ended")
    wait_until(
        lambda: {number for _, number in paid()} | set(states().get("unknown", ())) == set(producer.enqueued),
        what="Celery has done what it got",
    )
    assert max(Counter(invoice for _, invoice in paid().elements()).values()) == 1
