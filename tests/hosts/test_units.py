"""Each shipped unit under a real systemd: it starts, is not root, and ends in order. Celery's do the work here."""

from pathlib import Path

import pytest

from tests.hosts.faults import under_load
from tests.hosts.installation import DATABASES, NODES, PAGES, QUEUE, installed_site
from tests.hosts.network import SHIPPED, until

pytestmark = [pytest.mark.long, pytest.mark.programs]


def test_celery_does_the_work_of_all_databases_and_each_unit_ends_in_order(tmp_path: Path) -> None:
    of_each = [f"celery@{name}" for name in DATABASES.values()]
    units = {
        "worker1": ["beat", "keeper", f"intake@{QUEUE}", *of_each],
        "worker2": ["worker@1"],
        "pages1": ["pages", "http-intake"],
    }
    shipped = {unit.stem.removeprefix("fencewatch-").rstrip("@") for unit in SHIPPED.glob("units/*.service")}
    assert {unit.partition("@")[0] for some in units.values() for unit in some} == shipped

    with installed_site(tmp_path, BROKER_URL=";".join(NODES)) as site:
        site.hosts["worker1"].enable(*(f"fencewatch-{unit}" for unit in units["worker1"]))
        site.start_pages()
        until(lambda: all(map(site.serves, PAGES)), "the pages serve")
        with under_load(site, rate=20) as load:
            load.until(lambda: len(load.producers.made) >= 120, "there is work for each tenant and target")
            load.producers.enough.set()
            load.await_all_made()
        assert set(site.effects().values()) == {1}
        until(lambda: "is the leader" in site.hosts["worker1"].log("fencewatch-beat"), "beat is at work")
        site.hosts["worker2"].enable("fencewatch-worker@1")
        until(lambda: site.serves("worker2"), "the worker without Celery reports")

        for name, some in units.items():
            host = site.hosts[name]
            for unit in (f"fencewatch-{unit}" for unit in some):
                assert host.show(unit, "NRestarts") == "0", host.log(unit)
                assert host.run("stat", "--format=%u", f"/proc/{host.show(unit, 'MainPID')}").strip() != "0"
                host.run("systemctl", "stop", unit)
                assert host.show(unit, "Result") == "success", host.log(unit)
