"""The audit log in a browser: people can filter, open and export it at every width and in both themes."""

import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from fencewatch.workitems.features.audit import seals
from tests.browser.sign_in import Shown, give_session
from tests.factories.people import add_person
from tests.fixtures.chromium import Complaints
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser

type Enter = Callable[[Page], None]


@pytest.fixture
def enter_auditor(pages: Pages, unknown: Shown) -> Enter:
    """Make and seal some entries, and open the overview as an auditor of all tenants."""
    add_person("udo", None, role="auditor")
    seals.seal()

    def opens(page: Page) -> None:
        give_session(page, pages, "udo")
        page.goto(f"{pages.url}/")

    return opens


def test_an_auditor_narrows_the_log_opens_an_entry_and_takes_its_proof(
    page: Page, enter_auditor: Enter, tmp_path: Path
) -> None:
    enter_auditor(page)
    page.keyboard.press("g")
    page.keyboard.press("a")
    page.wait_for_url("**/audit/")
    page.focus("select[name=verb]")
    page.select_option("select[name=verb]", label="Role given")
    page.wait_for_url("**/audit/?verb=member_add")
    expect(page.locator(".set select[name=verb]")).to_be_focused()
    page.keyboard.press("Escape")
    page.keyboard.press("j")
    page.keyboard.press("Enter")
    page.wait_for_url("**/audit/*/")
    expect(page.locator("h1")).to_have_text("Role given")
    expect(page.locator(".verdict")).to_contain_text("Seal 1")
    with page.expect_download() as download:
        page.click("text=Download proof")
    assert download.value.suggested_filename.startswith("audit-entry-")


def test_presets_and_filters_add_up_in_the_url_without_a_reload(page: Page, enter_auditor: Enter, pages: Pages) -> None:
    enter_auditor(page)
    page.goto(f"{pages.url}/audit/")
    page.evaluate("window.isSamePage = true")
    page.click("#preset-rights")
    expect(page.locator("#preset-rights")).to_have_attribute("aria-current", "true")
    page.fill("input[name=id]", "#1,")
    page.keyboard.press("Enter")
    expect(page.locator(".chip", has_text="Entry 1")).to_be_visible()
    expect(page).to_have_url(f"{pages.url}/audit/?kind=rights&entry=1")
    assert page.evaluate("window.isSamePage")
    page.click(".tabs >> text=Rights")
    page.click("#permissions >> text=Read audit log")
    expect(page.locator("#roles tbody th")).to_have_text(["udo"])
    with page.expect_download() as download:
        page.click("text=Download CSV")
    assert "read_audit" in download.value.path().read_text()


def test_an_export_by_clicks_is_a_zip_that_holds_what_was_listed(
    page: Page, enter_auditor: Enter, tmp_path: Path
) -> None:
    enter_auditor(page)
    page.goto(page.url.rstrip("/") + "/audit/?verb=member_add")
    listed = page.locator("[data-row]").count()
    page.click("summary:has-text('Export the filtered entries')")
    page.click("text=for spreadsheets")
    page.click("button:has-text('Export')")
    assert page.locator("textarea:invalid").count() == 1
    page.fill("textarea[name=reason]", "the yearly audit")
    with page.expect_download() as download:
        page.click("button:has-text('Export')")
    download.value.save_as(tmp_path / "export.zip")
    with zipfile.ZipFile(tmp_path / "export.zip") as archive:
        assert archive.testzip() is None
        assert archive.read("entries.csv").count(b"\r\n") == 1 + listed


def test_the_log_works_without_script(new_page: Callable[..., Page], enter_auditor: Enter, pages: Pages) -> None:
    page = new_page(java_script_enabled=False)
    enter_auditor(page)
    page.click("nav >> text=Audit")
    page.select_option("select[name=outcome]", "refused")
    page.click("button:has-text('Apply')")
    expect(page.locator("h2", has_text="Nothing matches")).to_be_visible()


def test_the_log_fits_every_width_in_both_themes_and_has_no_fault(
    page: Page, enter_auditor: Enter, pages: Pages, complaints: Complaints
) -> None:
    complaints.expect("40[04]")
    enter_auditor(page)
    for place in ("/audit/", "/audit/1/", "/audit/?verb=none", "/audit/?from=never", "/audit/999/", "/audit/rights/"):
        page.goto(pages.url + place)
        page.evaluate("for (const one of document.querySelectorAll('main details')) one.open = true")
        assert_fits_and_is_readable(page, impacts=ANY)
