"""Pausing, copying and marking messages as seen: with the mouse, with the keyboard, and in a browser without clipboard."""

from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

from fencewatch.workitems import protocol
from fencewatch.workitems.states import State
from tests.browser.sign_in import POLL_MS, Enter, Shown, give_session
from tests.factories.items import add_job_type, enqueue, make_item
from tests.factories.people import add_person
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable

pytestmark = pytest.mark.browser


def test_a_pause_lasts_over_reloads_and_pages_until_somebody_resumes(
    new_page: Callable[..., Page], enter: Enter, pages: Pages, unknown: Shown, tenants: tuple[str, str]
) -> None:
    page = new_page()
    page.clock.install()
    enter(page)
    expect(page.locator("#paused")).to_be_hidden()
    other = page.context.new_page()
    other.goto(f"{pages.url}/work/")
    page.keyboard.press("p")
    expect(page.locator("#paused")).to_contain_text("Live updates are paused in this browser")
    expect(other.locator("#live")).to_have_text("Paused")
    page.reload()
    expect(page.locator("#live")).to_have_text("Paused")
    page.goto(f"{pages.url}/work/?state=unknown")
    expect(page.locator("#paused")).to_be_visible()
    assert_fits_and_is_readable(page)
    rows = page.locator("tbody tr")
    expect(rows).to_have_count(3)
    make_item(State.UNKNOWN, tenants[0], "newer")
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url))
    page.clock.run_for(3 * POLL_MS)
    assert asked == []
    page.click("#paused button")
    expect(page.locator("#live")).to_have_attribute("data-live", "on")  # the word depends on the server's speed
    expect(page.locator("#paused")).to_be_hidden()
    expect(rows).to_have_count(4)
    page.reload()
    expect(page.locator("#live")).to_have_attribute("data-live", "on")


def test_without_the_clipboard_the_text_is_selected_for_the_persons_own_copy(
    new_page: Callable[..., Page], pages: Pages, unknown: Shown
) -> None:
    page = new_page()
    page.add_init_script("Object.defineProperty(navigator, 'clipboard', {value: undefined})")
    give_session(page, pages, "noor")
    page.goto(f"{pages.url}/work/{unknown.full}/")
    page.click("button:has-text('Copy digest')")
    dialog = page.locator("#by-hand")
    expect(dialog).to_contain_text("Press Ctrl+C to copy")
    assert page.evaluate("getSelection().toString()") == unknown.full
    assert_fits_and_is_readable(page)
    page.keyboard.press("Control+c")
    expect(dialog).to_be_hidden()
    expect(page.locator("button:has-text('Copy digest')")).to_be_focused()
    page.focus("#find")
    page.keyboard.press("Control+v")
    expect(page.locator("#find")).to_have_value(unknown.full)


def test_one_click_marks_a_refused_message_as_seen(page: Page, pages: Pages, tenants: tuple[str, str]) -> None:
    add_job_type()
    for number in range(7):
        protocol.reject_intake(b"%d" % number, source="orders", reason="unparseable", tenant_id=tenants[0])
    enqueue(tenants[0])
    enqueue(tenants[0], payload_hash=b"\x01" * 32)
    add_person("pia", tenants[0], role="approver")
    give_session(page, pages, "pia")
    page.goto(f"{pages.url}/inbox/")
    assert_fits_and_is_readable(page)
    page.click("button:has-text('Mark all 7 as seen')")
    expect(page.locator("main [role=status]")).to_contain_text(["Marked as seen: orders"])
    expect(page.locator(".refusals > li")).to_have_count(1)
    page.focus("button:has-text('Mark as seen')")
    page.keyboard.press("Enter")
    expect(page.locator("#inbox")).to_contain_text("Nothing to decide")
