"""A review in a browser: an auditor marks entries, signs off and downloads the bundle, at every width."""

from collections.abc import Callable
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from fencewatch.workitems.features.audit import seals
from tests.browser.sign_in import give_session
from tests.factories.audit_log import verdict_of
from tests.factories.people import add_person
from tests.factories.reviews import MONTH, NORTH, past_month, past_reveals
from tests.fixtures.chromium import Complaints
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser


def open_exceptions(page: Page, pages: Pages) -> list[int]:
    """Open a month with two pages of exceptions, and return them, newest first."""
    add_person("noor", NORTH, role="auditor")
    made = past_reveals(NORTH, 53)
    seals.seal()
    give_session(page, pages, "noor")
    page.goto(f"{pages.url}/audit/reviews/{MONTH}/")
    return made


def tab_to(page: Page, selector: str) -> None:
    for _ in range(60):
        page.keyboard.press("Tab")
        if page.locator(f"{selector}:focus").count():
            return
    pytest.fail(f"the Tab key does not reach {selector}")


@pytest.mark.long
def test_many_exceptions_are_marked_and_signed_below_by_mouse(page: Page, pages: Pages, complaints: Complaints) -> None:
    complaints.expect("422")
    made = open_exceptions(page, pages)
    page.fill("#sign-note", "All have tickets")
    page.check("#select-list")
    expect(page.locator("#selected")).to_have_text("53 selected")
    page.get_by_label(f"Entry {made[0]}", exact=True).uncheck()
    expect(page.locator("#selected")).to_have_text("49 selected")
    page.check("#select-list")
    page.click("button[value=follow_up]")
    expect(page.locator("#fault")).to_be_focused()
    expect(page.locator("#selected")).to_have_text("53 selected")
    assert_fits_and_is_readable(page, impacts=ANY)
    page.fill("#mark-note", "Ticket 7")
    page.dblclick("button[value=fine]")
    expect(page.locator("[data-applied]")).to_contain_text("53 marked")
    expect(page.locator("#selected")).to_have_text("None selected")
    page.click("[rel=next]")
    expect(page.locator(f"#a-{made[-1]} .c-marked")).to_contain_text("Ticket 7")
    listed, signing = page.locator("#entries").bounding_box(), page.locator("#sign-off").bounding_box()
    assert listed
    assert signing
    assert signing["y"] >= listed["y"] + listed["height"]
    page.get_by_role("button", name="Sign off March 2025").click()
    expect(page.locator("#review-status")).to_contain_text("Signed off")
    expect(page.locator(".signed")).to_contain_text("All have tickets")


@pytest.mark.parametrize("scripted", [True, pytest.param(False, marks=pytest.mark.long)])
def test_many_exceptions_are_marked_and_signed_by_keyboard(
    new_page: Callable[..., Page], pages: Pages, scripted: bool
) -> None:
    page = new_page(java_script_enabled=scripted)
    open_exceptions(page, pages)
    if scripted:
        page.keyboard.type("jx")
        expect(page.locator("#selected")).to_have_text("1 selected")
        page.reload()
    for target, key in (("#select-list", "Space"), ("[href='#mark-note']", "Enter")):
        tab_to(page, target)
        page.keyboard.press(key)
    expect(page.locator("#mark-note")).to_be_focused()
    page.keyboard.type("Ticket 7")
    tab_to(page, "button[value=fine]")
    page.keyboard.press("Enter")
    expect(page.locator("[data-applied]")).to_contain_text("53 marked")
    tab_to(page, "[href='#sign-off']")
    page.keyboard.press("Enter")
    tab_to(page, "#sign-note")
    page.keyboard.press("Enter")
    expect(page.locator("#review-status")).to_contain_text("Signed off")
    if scripted:
        assert_fits_and_is_readable(page, impacts=ANY)


def test_an_auditor_marks_signs_off_and_takes_the_bundle(page: Page, pages: Pages, tmp_path: Path) -> None:
    made = past_month(add_person("udo", None, role="auditor").pk)
    give_session(page, pages, "udo")
    page.goto(f"{pages.url}/audit/reviews/")
    assert_fits_and_is_readable(page, impacts=ANY)
    page.click("text=March 2025")
    page.click("#kind-reveals")
    expect(page.locator("#entries-title")).to_have_text("Reveals")
    page.get_by_label(f"Entry {made['reveal']}", exact=True).press("Space")
    page.fill("#mark-note", "Ask for the ticket")
    page.keyboard.press("Enter")
    expect(page.locator(f"#a-{made['reveal']} .c-marked")).to_contain_text("Follow up")
    assert_fits_and_is_readable(page, impacts=ANY)
    page.get_by_role("button", name="Sign off March 2025").press("Enter")
    expect(page.locator("#review-status")).to_contain_text("Signed off")
    page.fill("#bundle-reason", "the yearly audit")
    with page.expect_download() as download:
        page.keyboard.press("Enter")
    download.value.save_as(tmp_path / "bundle.zip")
    assert "the sign-off of 2025-03 by udo" in verdict_of(tmp_path / "bundle.zip", "--without-signature")[1]
