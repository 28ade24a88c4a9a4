"""Replicas with real web processes, behind PgBouncer, in a browser, after a failover and beside other databases."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import mkdtemp
from threading import Event
from typing import Any

import httpx
import pytest
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from playwright.sync_api import Page, expect

from fencewatch.workitems import protocol
from fencewatch.workitems.conf import databases
from fencewatch.workitems.features.cluster.replicas.positions import Unfit
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, make_item
from tests.factories.people import add_person, signed_in
from tests.features.cluster.replicas.streaming import CURRENT, Standby, await_source, following, replicas_at, source
from tests.fixtures.cluster import FOLDER, TEMPLATE, Database
from tests.fixtures.poolers import Pooler
from tests.fixtures.processes import Pages
from tests.fixtures.standby import replicated

pytestmark = pytest.mark.programs


def test_a_replica_has_the_role_of_the_pages_and_need_not_accept_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCEWATCH_WEB_DATABASE_URL", "postgresql://web@a,b/work?target_session_attrs=read-write")
    monkeypatch.setenv("FENCEWATCH_REPLICAS", "c:5433/work")
    found = databases.of_all()["replica of main"]
    assert (found["USER"], found["HOST"], found["OPTIONS"]["target_session_attrs"]) == ("web", "c", "any")


@pytest.mark.parametrize(("given", "says"), [("east=c/work", "only these databases: main"), ("c,d/work", "one server")])
def test_a_wrong_address_stops_the_start(given: str, says: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCEWATCH_REPLICAS", given)
    with pytest.raises(ImproperlyConfigured, match=says):
        databases.of_all()


@pytest.mark.long
@pytest.mark.parametrize("pool", ["own", "PgBouncer"])
def test_pages_answer_while_the_replica_has_one_fault_after_another(
    replica: Standby,
    ada: Any,
    database: Database,
    pooler: Pooler,
    start_pages: Callable[..., Pages],
    pool: str,
    request: pytest.FixtureRequest,
) -> None:
    variables = {"FENCEWATCH_REPLICAS": replica.address(database.name), "FENCEWATCH_REPLICA_LAG_SECONDS": "2"}
    if pool == "PgBouncer":
        second = Pooler(folder=Path(mkdtemp(dir=FOLDER)), server=f"127.0.0.1:{replica.server.port}")
        request.addfinalizer(second.stop)
        second.start()
        variables |= pooler.urls(database)
        variables |= {"FENCEWATCH_REPLICAS": f"{second.address}/{database.name}", "FENCEWATCH_POOL_SIZE": "0"}
    pages, ended = start_pages(**variables, FENCEWATCH_SHARED_MILLISECONDS="1000"), Event()
    cookies = {name: cookie.value for name, cookie in ada.cookies.items()}
    faults = {
        "held_back": Unfit.BEHIND,
        "cut_off": Unfit.CUT_OFF,
        "stopped": Unfit.UNREACHABLE,
        "silent": Unfit.UNREACHABLE,
    }

    def look(address: str) -> list[float]:
        seconds = []
        while not ended.wait(0.05):
            database.superuser.execute("UPDATE installed SET at = now()")
            page = client.get(address)
            assert source(page)
            seconds.append(page.elapsed.total_seconds())
        return seconds

    with httpx.Client(base_url=pages.url, cookies=cookies, timeout=60) as client, ThreadPoolExecutor() as threads:
        people = [threads.submit(look, address) for address in ("/", "/", "/work/")]
        try:
            await_source(client, "Read from the replica")
            for fault, unfit in faults.items():
                with getattr(replica, fault)():
                    await_source(client, unfit)
                await_source(client, "Read from the replica")
        finally:
            ended.set()
        seconds = [one for person in people for one in person.result()]
    print(f"{pool}: {len(seconds)} pages, the slowest in {max(seconds):.1f} s")
    assert "Traceback" not in pages.log.read_text()


@pytest.mark.long
@pytest.mark.browser
def test_an_open_page_keeps_its_lag_true(
    replica: Standby,
    ada: Any,
    database: Database,
    tenants: tuple[str, str],
    start_pages: Callable[..., Pages],
    page: Page,
    complaints: Any,
) -> None:
    add_job_type()
    claim = make_item(State.CLAIMED, tenants[0])
    pages = start_pages(FENCEWATCH_REPLICAS=replica.address(database.name), FENCEWATCH_REPLICA_LAG_SECONDS="300")
    name = settings.SESSION_COOKIE_NAME
    page.context.add_cookies([{"name": name, "value": ada.cookies[name].value, "url": pages.url}])
    page.goto(f"{pages.url}/work/{claim.op_digest.hex()}/")
    line = page.locator("#source")
    expect(line).to_contain_text(CURRENT, timeout=30_000)
    with replica.held_back():
        protocol.begin(claim)
        expect(line).to_contain_text("s behind", timeout=30_000)
        complaints.expect("409")
        page.click("#act-revoke summary")
        page.fill("#act-revoke [name=reason]", "it hangs")
        page.click("#act-revoke [type=submit]")
        expect(page.locator(".answer")).to_contain_text("your page did not show yet")


@pytest.mark.long
def test_a_replica_of_the_former_primary_is_read_only_after_it_follows_the_new_one(backup: Path) -> None:
    with (
        replicated(backup) as pair,
        following(backup, pair.primary, pair.superuser) as replica,
        replicas_at(replica.address(TEMPLATE)),
    ):
        ada = signed_in(add_person("ada", None))
        await_source(ada, CURRENT)
        replica.set("primary_conninfo", "")
        await_source(ada, Unfit.CUT_OFF)
        pair.cut_off_standby()
        pair.kill_primary()
        pair.promote()
        await_source(ada, Unfit.OTHER_TIMELINE)
        replica.primary = pair.superuser
        replica.set("primary_conninfo", pair.standby.url())
        pair.superuser.execute("CHECKPOINT")
        replica.catch_up()
        replica.ask("CHECKPOINT")
        await_source(ada, CURRENT)
