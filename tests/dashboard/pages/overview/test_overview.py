"""The overview's charts, and what it says about stale figures, late tasks and batches that do not move."""

import re
from typing import Any

import pytest
from django.test import Client

from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.queries.overview import overview
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, make_item
from tests.factories.page_forms import start_batch, text
from tests.factories.people import add_person, signed_in
from tests.factories.rollups import MINUTE, add_minute
from tests.factories.task_runs import all_tasks_ran, pass_seconds, task_ran
from tests.factories.worker_reports import report

POLL = {"HX-Request": "true"}


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Client:
    add_job_type()
    report()
    return signed_in(add_person("ada", tenants[0]))


def signal(client: Client, name: str) -> str:
    found = re.search(rf'<li id="signal-{name}".*?</li>', client.get("/").text, re.DOTALL)
    assert found is not None
    return " ".join(re.sub(r"<[^>]+>", "", found[0]).split())


def test_each_signal_has_a_chart_of_the_users_own_tenants(
    ada: Client, tenants: tuple[str, str], superuser: Any
) -> None:
    (now,) = superuser.execute("SELECT clock_timestamp()").fetchone()
    add_minute(
        superuser,
        now - 5 * MINUTE,
        tenants[0],
        stalled=7,
        unknown_age=600,
        claims=10,
        takeovers=5,
        results=4,
        quarantines=1,
    )
    add_minute(superuser, now - 5 * MINUTE, tenants[1], stalled=4711)
    charts = re.findall(
        r'href="/trends/\?period=hour#(\w+)"[^>]*><svg[^>]*aria-label="[^:]*: steady at ([^;]+)', ada.get("/").text
    )
    assert dict(charts) == {"stalled": "7", "unknown_age": "10 min", "quarantine_rate": "25 %", "takeover_rate": "50 %"}
    assert "4,71" not in ada.get("/").text + signed_in(add_person("stranger")).get("/").text
    for address in re.findall(r'class="tile-figure" href="([^"]+)"', ada.get("/").text):
        assert ada.get(address.replace("&amp;", "&")).status_code == 200, address


def test_charts_are_kept_by_tenant_set_until_the_next_minute_is_rolled_up(
    ada: Client, tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    (now,) = superuser.execute("SELECT date_trunc('minute', clock_timestamp())").fetchone()

    def stalled(client: Client, minutes: float) -> str:
        monkeypatch.setattr(overview, "items_clock", lambda: now + minutes * MINUTE)
        return re.findall(r'aria-label="Stalled, last hour: ([^;"]*)', client.get("/").text)[0]

    add_minute(superuser, now - MINUTE, tenants[0], stalled=7)
    assert stalled(ada, 0.1) == "steady at 7"
    assert stalled(signed_in(add_person("bo", tenants[1])), 0.1) == "steady at 0"
    superuser.execute("UPDATE rollup SET stalled = 8")
    assert stalled(ada, 0.9) == "steady at 7"
    assert stalled(ada, 1.1) == "steady at 8"
    add_minute(superuser, now, tenants[0], stalled=9)
    assert stalled(ada, 1.2) == "first 8, highest 9, last step 9"


def test_one_line_gives_the_age_of_stale_figures_and_their_cause_stands_once(ada: Client, superuser: Any) -> None:
    def shown() -> str:
        return text(ada.get("/")).replace(" .", ".")

    assert "The rates are not counted yet. The charts are not counted yet. Maintenance has not run yet." in shown()
    count()
    all_tasks_ran()
    assert 'id="stale"' not in ada.get("/").text
    superuser.execute("UPDATE counted SET up_to = up_to - interval '12 minutes'")
    task_ran("count", error="DiskFull")
    assert "The rates are 12 min old." in shown()
    assert shown().count("fails with DiskFull") == 1
    marked = re.findall(r'id="signal-(\w+)" class="[^"]*is-stale', ada.get("/").text)
    assert marked == ["quarantine_rate", "takeover_rate"], "the others are counted by the page"
    superuser.execute(
        "UPDATE rolled_up SET sampled = tstzmultirange(tstzrange(now() - interval '1 hour', now() - interval '12 minutes'))"
    )
    pass_seconds(superuser, 720)
    assert shown().count("The charts are 12 min old.") == 1
    assert "Some maintenance last ran 12 min ago" in shown()
    assert "last ran" not in re.search(r'id="stale".*?</p>', ada.get("/").text)[0]


def test_a_failing_task_is_named_and_reaches_a_poll(ada: Client, superuser: Any) -> None:
    count()
    all_tasks_ran()
    calm = ada.get("/", headers=POLL)
    assert "All clear" in text(calm)
    task_ran("archive", error="DiskFull")
    pass_seconds(superuser, 30)
    body = text(ada.get("/", headers=POLL | {"If-None-Match": calm["ETag"]}))
    assert re.search("Maintenance fails with DiskFull since .* : archiving finished items", body)
    assert "All clear" not in body


def test_a_batch_that_does_not_move_shows_to_its_tenants_with_the_cause(
    ada: Client, tenants: tuple[str, str], superuser: Any
) -> None:
    make_item(State.UNKNOWN, tenants[0])
    start_batch(ada, ada.post("/batches/new/", {"verb": "redrive", "state": "unknown", "type": "test.job"}))
    assert "has not moved" not in text(ada.get("/"))
    superuser.execute(
        "UPDATE batch SET due_at = due_at - interval '10 minutes', started_at = started_at - interval '10 minutes'"
    )
    assert "Batch “Run again” has not moved for 10 min . No keeper runs it." in text(ada.get("/"))
    assert "has not moved" not in text(signed_in(add_person("eve", tenants[1])).get("/"))
