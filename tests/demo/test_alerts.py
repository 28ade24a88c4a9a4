"""An outage of the payment API raises the right alert and no other one, and following its runbook ends it."""

import re
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.demo.prometheus import prometheus
from tests.demo.running import (
    Demo,
    assert_many_are_unknown,
    begin_outage,
    faults_suspended,
    first_login,
    schedule_suspended,
)
from tests.factories.dashboard import queries
from tests.fixtures.processes import WAIT_SECONDS

pytestmark = [pytest.mark.programs, pytest.mark.long, pytest.mark.timeout(1800)]

QUIET_SECONDS = 90  # the longest `for` of an alert about work is 15 minutes, here ten times as short
OUTAGE = ("FencewatchManyUnknown", "payout.send")


@pytest.mark.parametrize("demo", ["calm"], indirect=True)  # the generated incident has an alert of its own
def test_an_outage_raises_one_alert_and_its_runbook_ends_it(
    demo: Demo, new_page: Callable[..., Page], tmp_path: Path
) -> None:
    with prometheus(demo, tmp_path / "prometheus") as watch:
        wait(lambda: watch.query("fencewatch_build_info"), "there are figures", seconds=60)
        time.sleep(QUIET_SECONDS)  # nothing happens in this time, and this is what the test waits for
        assert watch.firing() == {}

        # One of the faults keeps a payment pending for minutes, and the batch would follow it.
        with faults_suspended(demo), schedule_suspended(demo):
            assert_many_are_unknown(begin_outage(demo))
            wait(watch.firing, "an alert fires", seconds=120)
            time.sleep(QUIET_SECONDS)
            fired = watch.firing()
            assert set(fired) == {OUTAGE}
            assert "items of payout.send are unknown" in fired[OUTAGE]["description"]
            assert [query for query in queries() if not watch.query(query)] == []

            follow_runbook(new_page(), fired[OUTAGE]["runbook_url"], demo)
            wait(lambda: not watch.firing(), "the alert ended", seconds=300)


def wait(happened: Callable[[], object], what: str, *, seconds: float) -> None:
    deadline = time.monotonic() + seconds
    while not happened():
        assert time.monotonic() < deadline, f"not within {seconds} seconds: {what}"
        time.sleep(1)


def follow_runbook(page: Page, address: str, demo: Demo) -> None:
    """Do what the steps under "What to do" say, by the names that stand there."""
    name, password = first_login(demo.text())
    page.goto(address)
    page.fill("input[name=username]", name)
    page.fill("input[name=password]", password)
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("Many outcomes are unknown")
    names = page.locator("#what-to-do + ol strong").all_inner_texts()
    ask, run = "Reconcile and run again", "Run again: … items"
    assert names == ["Pause", "Resume", ask, run, "Resume"]

    page.locator("#what-to-do + ol li", has_text=ask).locator("a", has_text="Overview").click()
    line = page.locator(".causes tr.s-unknown", has_text="payout.send").first
    line.locator("button", has_text=ask).click()
    page.fill("[name=reason]", "The payment API works again")
    page.locator("button", has_text=re.compile(run.replace("…", ".+"))).click()
    expect(page.locator(".answer")).to_contain_text("Started")
    deadline = time.monotonic() + WAIT_SECONDS
    while not (stage := page.locator(".batch h2").inner_text()).startswith("Finished"):
        assert time.monotonic() < deadline, stage
        if stage.startswith("Stopped"):
            page.get_by_role("button", name="Resume", exact=True).click()  # not the hidden one of a paused page
        time.sleep(1)
