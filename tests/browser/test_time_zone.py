"""Choosing a time zone, filtering across a change of the clocks, and the filters on a phone."""

import datetime
import re
from collections.abc import Callable
from typing import Any

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.browser.sign_in import Shown, give_session
from tests.factories.people import add_person
from tests.factories.reviews import past_entry
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser

BACK = datetime.datetime(2025, 10, 26, 1, tzinfo=datetime.UTC)  # Berlin's clocks go from 03:00 to 02:00
PHONE = {"width": 390, "height": 844}


def by_mouse(target: Locator) -> None:
    target.click()


def by_keyboard(target: Locator) -> None:
    """Reach the target with Tab alone, and press Enter."""
    expect(target).to_be_visible()
    for _ in range(60):
        if target.evaluate("one => one === document.activeElement"):
            return target.page.keyboard.press("Enter")
        target.page.keyboard.press("Tab")
    pytest.fail(f"Tab does not reach {target}")


@pytest.mark.parametrize("press", [pytest.param(by_mouse, marks=pytest.mark.long), by_keyboard])
def test_filtering_across_a_change_of_the_clocks(
    press: Callable[[Locator], None],
    new_page: Callable[..., Page],
    page: Page,
    pages: Pages,
    tenants: Any,
    complaints: Any,
) -> None:
    complaints.expect("400")
    add_person("eva", tenants[0], role="auditor")
    for minutes in (-150, -90, -30, 30, 90):
        past_entry(tenants[0], at=str(BACK + datetime.timedelta(minutes=minutes)))
    berlin = new_page(timezone_id="Europe/Berlin")
    give_session(berlin, pages, "eva")
    berlin.goto(f"{pages.url}/audit/")
    press(berlin.locator(".me summary"))
    press(berlin.get_by_role("button", name="Use Europe/Berlin"))
    berlin.get_by_label("From (Europe/Berlin)").fill("2025-10-26 01:00")
    berlin.get_by_label("To (Europe/Berlin)").fill("2025-10-26 02:45")
    press(berlin.locator("#apply"))
    expect(berlin.locator(".problem")).to_contain_text("occurs twice")
    if press is by_keyboard:
        assert_fits_and_is_readable(berlin, impacts=ANY)
        berlin.set_viewport_size({"width": 1440, "height": 900})
    press(berlin.get_by_role("link", name="Second 02:45 (CET)"))
    times = berlin.locator(".entries .c-when time")
    expect(times).to_contain_text(["02:30:00 CET", "02:30:00 CEST", "01:30:00 CEST"])
    expect(times).to_have_count(3)
    expect(times.first).to_have_attribute("title", re.compile(r"\(01:30:00 UTC\)"))
    expect(berlin.get_by_label("To (Europe/Berlin)")).to_have_value("2025-10-26 02:45 CET")
    berlin.get_by_label("From (Europe/Berlin)").fill("2025-10-26 02:00 CEST")
    press(berlin.locator("#apply"))
    expect(berlin).to_have_url(f"{pages.url}/audit/?from=2025-10-26T00:00Z&to=2025-10-26T01:45Z")
    if press is by_mouse:
        assert_fits_and_is_readable(berlin, impacts=ANY)
    give_session(page, pages, "eva")
    page.goto(berlin.url)
    expect(page.locator(".entries .c-when time")).to_have_text(["2025-10-26 01:30:00 UTC", "2025-10-26 00:30:00 UTC"])


@pytest.mark.parametrize("has_script", [True, False])
def test_a_phone_folds_the_filters_and_names_the_active_ones(
    has_script: bool, new_page: Callable[..., Page], pages: Pages, unknown: Shown
) -> None:
    page = new_page(java_script_enabled=has_script, viewport=PHONE)
    give_session(page, pages, "noor")
    page.goto(f"{pages.url}/account/")
    page.get_by_label("Show and type times in").fill("Tokyo")
    page.get_by_role("button", name="Set time zone").click()
    expect(page.locator("[data-applied]")).to_contain_text("Asia/Tokyo")
    page.goto(f"{pages.url}/work/?state=unknown&type=test.job")
    expect(page.locator(".fold .active")).to_have_text(["Unknown", "Job type: test.job"])
    expect(page.locator("#apply")).to_be_hidden()
    expect(page.locator("[data-row]")).to_be_in_viewport()
    page.locator(".fold summary").click()
    page.get_by_label("Since (Asia/Tokyo)").fill("2025-01-01 09:00")
    page.click("#apply")
    expect(page).to_have_url(re.compile("since=2025-01-01T00:00Z"))
    expect(page.locator(".fold")).to_contain_text("Since: 2025-01-01 09:00 JST")
    expect(page.locator("#apply")).to_be_visible(visible=has_script)  # which keeps the focus there
    page.reload()
    page.set_viewport_size({"width": 1440, "height": 900})
    expect(page.locator("#apply")).to_be_visible()
    expect(page.locator(".fold")).to_be_hidden()
