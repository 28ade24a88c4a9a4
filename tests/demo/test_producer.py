"""The demo's producers send nothing while enough work waits."""

from typing import Any

import pytest

from fencewatch.demo import company, producer
from tests.factories.items import add_job_type, enqueue


def test_the_shops_send_nothing_while_enough_is_queued(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    superuser.execute(company.TABLES.read_bytes())
    monkeypatch.setattr(producer, "MAX_QUEUED", 2)
    add_job_type()
    for number in range(2):
        enqueue(tenants[0], f"op-{number}")
    shops = producer.Producer()
    for _ in range(3):
        shops.send_next()
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (2,)
