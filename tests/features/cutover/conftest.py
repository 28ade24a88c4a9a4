"""The shop's Celery application on a broker of its own, and the job that replaces its task."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest
from kombu import Connection

from fencewatch.workitems.features.cutover import celery_task
from fencewatch.workitems.jobs import Job
from fencewatch.workitems.jobs.registration import job_type_table
from fencewatch.workitems.jobs.registration.registry import isolated
from fencewatch.workitems.jobs.targets.idempotent_api import http
from tests.factories.payment_provider import Provider
from tests.features.cutover import shop
from tests.fixtures.brokers import Broker


@pytest.fixture
def refund(database: Any, bank: Provider, monkeypatch: pytest.MonkeyPatch) -> Iterator[Job]:
    """The job on its old path, as after the first deployment. Only `sent` gives the shop a broker."""
    monkeypatch.setattr(celery_task, "_pools", {})
    job_type_table.forget()
    with isolated():
        from tests.features.cutover import jobs
    monkeypatch.setitem(vars(jobs.payments), "client", http(base_url=bank.url))
    job_type_table.sync({"shop.refund": jobs.refund.definition})
    yield jobs.refund
    job_type_table.forget()


@pytest.fixture
def sent(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> Callable[[], list[tuple[str, Any]]]:
    """The tasks that the shop's broker got, with their arguments. This takes them away from it."""
    monkeypatch.setattr(shop.app.conf, "broker_url", broker.url)
    taken: list[tuple[str, Any]] = []

    def read() -> list[tuple[str, Any]]:
        with Connection(broker.url) as connection, connection.SimpleQueue("celery") as queue, suppress(queue.Empty):
            while True:
                message = queue.get_nowait()
                taken.append((message.headers["task"], message.payload[1]))
                message.ack()
        return taken

    return read
