"""One of three databases is suspended. The others go on, and everything names the one."""

from contextlib import closing
from functools import partial
from typing import Any

import kombu
import pytest
from django.test import Client

from fencewatch.dashboard.services import fan_out
from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.features.messages.configuration import Source
from fencewatch.workitems.features.messages.shard_router import ShardRouter
from fencewatch.workitems.features.messages.sources import open_queue
from fencewatch.workitems.features.readiness.doctor.sharding import check_all_shards
from tests.factories.messages import items, message, register_job_type
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.restores import restore, suspend
from tests.fixtures.brokers import Valkey
from tests.fixtures.processes import wait_until
from tests.fixtures.several import Three


@pytest.mark.long
def test_pages_health_and_doctor_name_it(three: Three, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fan_out, "GRACE_SECONDS", 60)  # a busy machine is no slow database
    monkeypatch.setattr(shards, "SHORT_GRACE_SECONDS", 60)
    omar = signed_in(add_person("omar", None))
    metadata_sync.sync()
    suspend(three.superusers["east"])
    for address in ("/", "/work/", "/in/east/", "/in/east/workers/"):
        shown = text(omar.get(address))
        assert (address, shown.count("The database is suspended"), "suspended in east" in shown) == (address, 1, True)
        assert "All clear" not in shown
    lines = Client().get("/health/").text.splitlines()
    assert [line.partition(".")[0] for line in lines if "east" in line] == ["east: The database is suspended"]
    assert [about for about, found in check_all_shards() if "is suspended." in found.says] == ["east, restore"]


@pytest.mark.long
def test_its_messages_wait_and_the_others_pass(three: Three, valkey: Valkey) -> None:
    def stored_in(name: str) -> list[Any]:
        sorter.step()
        return items(three.superusers[name])

    register_job_type()
    for name in ("east", "west"):
        three.add_tenant(name, label=name.title() + " Ltd", to=name)
    suspend(three.superusers["east"])
    with kombu.Connection(valkey.url) as connection:
        for name in ("east", "west"):
            kombu.Producer(connection).publish(message(name), routing_key="work", content_type="application/json")
    source = Source(name="test", url=valkey.url, queue="work")
    with closing(open_queue(source)) as queue:
        sorter = ShardRouter(queue, source, suspension=partial(marks.check_in, using="intake", force=True))
        wait_until(lambda: stored_in("west"), what="the other message has passed")
        assert (stored_in("east"), sorter.are_all_suspended) == ([], False)
        with shards.on_shard("east"):
            restore()
        wait_until(lambda: stored_in("east"), what="the waiting message is stored")
