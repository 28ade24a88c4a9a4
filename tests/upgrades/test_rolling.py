"""A rolling upgrade: the code of each earlier release works with today's schema, beside today's code."""

from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from django.core.management import call_command
from psycopg import Rollback

from fencewatch.demo import servers
from fencewatch.workitems.db.guards import drift, install, versions
from fencewatch.workitems.jobs.producer import Call, submit
from tests.factories.items import let_leases_run_out
from tests.factories.pauses import pause, resume
from tests.factories.people import add_person, digest_of, signed_in
from tests.fixtures.cluster import TENANTS, Cluster, Database
from tests.fixtures.processes import _answers, wait_until
from tests.upgrades.hosts import Hosts, running_release
from tests.upgrades.releases import FORMATS, HARMLESS, LAST_FORMAT, SCHEMAS

NORTH = next(iter(TENANTS))
WITH_OLDER_SCHEMA = [commit for schema, commit in SCHEMAS.items() if schema < versions.SCHEMA]

pytestmark = pytest.mark.programs


@pytest.fixture
def hosts(request: pytest.FixtureRequest, database: Database, tmp_path: Path) -> Iterator[Hosts]:
    with running_release(request.param, database, folder=tmp_path) as running:
        yield running


@pytest.mark.parametrize("hosts", [pytest.param(FORMATS[2], marks=pytest.mark.long), LAST_FORMAT], indirect=True)
def test_work_goes_on_through_an_upgrade_and_each_item_has_one_effect(hosts: Hosts) -> None:
    assert hosts.start("upgrade", "fencewatch", "migrate").wait(300) == 0, hosts.log("upgrade")
    assert drift.differences() == ()
    hosts.see_working("old worker")
    hosts.start_worker("new worker")
    hosts.stop("old worker")
    hosts.see_working("new worker")
    hosts.stop("old producer")
    hosts.see_all_done()
    hosts.require_each_effect_once()


@pytest.mark.long
@pytest.mark.parametrize("hosts", SCHEMAS.values(), indirect=True)
def test_old_processes_start_again_with_the_new_schema_and_a_new_worker_takes_over_from_one(hosts: Hosts) -> None:
    call_command("migrate", verbosity=0)
    assert drift.differences() == ()
    for _ in range(20):
        assert install.install(again=True)
        hosts.see_working("old worker")
    hosts.stop("old worker")
    hosts.start_worker("old worker again")
    hosts.start("old keeper", "fencewatch", "keeper")
    address = f"127.0.0.1:{servers.free_port()}"
    variables = {"FENCEWATCH_BIND": address, "FENCEWATCH_WEB_PROCESSES": "1"}
    pages = hosts.start("old pages", "release_pages", "-c", "python:fencewatch.dashboard.gunicorn_pages", **variables)
    hosts.see_working("old worker again")
    hosts.stop("old producer")
    hosts.see_all_done()

    submit([Call(operation_id="deadly", job_type="both.c", body=b'{"version": 1}')], tenant=NORTH, using="worker")
    hosts.started["old worker again"].wait(120)
    let_leases_run_out(hosts.database.superuser)
    hosts.start_worker("new worker")
    hosts.see_all_done()
    assert hosts.ask("SELECT outcome_code, attempts FROM work_item WHERE operation_id = 'deadly'") == [("found", 2)]
    hosts.require_each_effect_once(more=1)

    cookies = {name: cookie.value for name, cookie in signed_in(add_person("ada", None)).cookies.items()}

    def pages_answer() -> bool:
        assert '"level": "error"' not in hosts.log("old pages"), hosts.log("old pages")  # gunicorn outlives its workers
        return _answers(f"http://{address}")

    wait_until(pages_answer, what="the pages answer", process=pages)
    for page in ("", "work/?state=succeeded", f"work/{digest_of(NORTH, 'deadly')}/", "job-types/", "requests/"):
        assert httpx.get(f"http://{address}/{page}", cookies=cookies, timeout=60).status_code == 200, page
    hosts.stop("new worker")
    add_person("ben", NORTH)
    wait_until(lambda: not hosts.ask("SELECT 1 FROM audit_unsealed"), what="the old keeper seals")
    for name in ("old worker again", "old keeper", "old pages"):
        assert '"level": "error"' not in hosts.log(name)
    assert install.is_current()


@pytest.mark.long
@pytest.mark.parametrize("hosts", [FORMATS[2], FORMATS[3], SCHEMAS[17]], indirect=True)
def test_an_old_worker_obeys_the_pause_of_one_tenant_and_serves_the_other(hosts: Hosts) -> None:
    call_command("migrate", verbosity=0)
    hosts.stop("old producer")
    hosts.see_all_done()
    ada, south = add_person("ada", NORTH), list(TENANTS)[1]
    assert pause(ada, NORTH, "both.b").outcome == "applied"
    left = "SELECT operation_id, state, attempts FROM work_item WHERE state <> 'succeeded'"
    for tenant, operation in ((NORTH, "paused"), (south, "first"), (south, "second")):
        submit([Call(operation_id=operation, job_type="both.b", body=b'{"version": 1}')], tenant=tenant, using="worker")
        wait_until(lambda: hosts.ask(left) == [("paused", "queued", 0)], what="only the paused item is left")
    assert resume(ada, NORTH, "both.b").outcome == "applied"
    hosts.see_all_done()
    hosts.require_each_effect_once(more=3)


@pytest.mark.long
@pytest.mark.parametrize("hosts", WITH_OLDER_SCHEMA, indirect=True)
def test_an_upgrade_that_is_killed_with_the_tables_locked_leaves_the_old_release_as_it_was(
    hosts: Hosts, cluster: Cluster, database: Database
) -> None:
    waits = "SELECT FROM pg_stat_activity WHERE usename = 'fencewatch_migrator' AND wait_event = 'object'"
    with cluster.connect(database=database.name) as other, other.transaction():
        other.execute("COMMENT ON SCHEMA fencewatch IS NULL")  # the last statement of the upgrade waits for this
        upgrade = hosts.start("upgrade", "fencewatch", "migrate")
        wait_until(lambda: hosts.ask(waits), what="it has installed all rules", process=upgrade)
        upgrade.kill()
        raise Rollback
    hosts.see_working("old worker")
    hosts.start("old drift", "fencewatch", "drift").wait(300)
    differences = [line for line in hosts.log("old drift").splitlines() if "The database says" in line]
    # The migrations have committed, and they only add or allow more, as a trigger does that lets a backfill pass.
    assert [
        line
        for line in differences
        if not any(
            extra in line for extra in ("nothing of the repository's", "not in the repository", "fencewatch.backfill")
        )
        and line.partition(":")[0] not in HARMLESS
    ] == []
    assert not install.is_current()
    assert hosts.start("upgrade again", "fencewatch", "migrate").wait(300) == 0, hosts.log("upgrade again")
    assert drift.differences() == ()
    hosts.see_working("old worker")
    hosts.stop("old producer")
    hosts.see_all_done()
    hosts.require_each_effect_once()
