"""The work list in a browser: its layout with long names, and its filters while it polls."""

import re
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import label_tenant
from tests.browser.sign_in import POLL_MS, give_session
from tests.factories.items import add_job_type, enqueue, write_all
from tests.factories.many_items import fill
from tests.factories.people import add_person
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, OVERFLOW, assert_fits_and_is_readable, faults

pytestmark = pytest.mark.browser

JOB = "billing.invoices.send_payment_reminder"
WORKERS = ("payments-worker-7d9f8c6b54-x2k4p/7/5c1e90a1", "ip-10-0-12-34.eu-west-1.compute.internal/48211/0b7d22f4")
CUT = """cells => cells.flatMap(cell => [cell, ...cell.querySelectorAll('*')])
    .filter(one => !one.checkVisibility() || one.scrollWidth > one.clientWidth + 1).map(one => one.outerHTML)"""
# The words of the table that stand on two lines.
BROKEN = """table => {
    const texts = document.createTreeWalker(table, NodeFilter.SHOW_TEXT), range = new Range(), broken = [];
    while (texts.nextNode()) for (const word of texts.currentNode.data.matchAll(/\\w+/g)) {
        range.setStart(texts.currentNode, word.index);
        range.setEnd(texts.currentNode, word.index + word[0].length);
        if (new Set([...range.getClientRects()].map(box => box.top)).size > 1) broken.push(word[0]);
    }
    return broken;
}"""
SMALL_TARGETS = """() => axe.run('#work', {runOnly: ['target-size']})
    .then(found => [found.passes.length, found.violations.flatMap(fault => fault.nodes.map(node => node.html))])"""


@pytest.fixture
def listed(page: Page, pages: Pages, tenants: tuple[str, str]) -> Any:
    add_job_type(JOB, owner="Billing platform team", system_owner="Payments provider desk")
    label_tenant(tenant_id=tenants[0], label="Northwind Logistics Europe")
    for number in range(4):
        enqueue(tenants[number // 2], f"op-{number}", job_type=JOB)
        claims = protocol.claim(job_type=JOB, worker=WORKERS[number % 2])
        if number < 3:
            write_all(protocol.Verb.BEGIN, claims)
            write_all(protocol.Verb.PARK, claims, outcome_code="ambiguous:error_in_reply")
    add_person("ada", *tenants)
    page.clock.install()
    page.set_viewport_size({"width": 1440, "height": 900})
    give_session(page, pages, "ada")
    page.goto(f"{pages.url}/work/")
    expect(page.locator("h1")).to_have_text("4 items")


@pytest.mark.usefixtures("listed")
def test_the_title_comes_first_and_no_column_is_cut(page: Page) -> None:
    title, filters = page.locator("h1").bounding_box(), page.locator("#filters").bounding_box()
    assert title is not None
    assert filters is not None
    assert title["y"] + title["height"] <= filters["y"]
    cells = page.locator("td:is(.c-situation, .c-step, .c-worker, .c-tenant), #alike .c-type")
    expect(cells).to_have_count(17)
    assert cells.evaluate_all(CUT) == []
    assert_fits_and_is_readable(page, impacts=ANY)


@pytest.mark.usefixtures("listed")
def test_filters_need_no_reload_and_a_poll_keeps_what_is_typed(page: Page, tenants: tuple[str, str]) -> None:
    page.evaluate("window.isSamePage = true")
    page.get_by_label("Error").fill("in_reply")
    page.locator("#many-verb").focus()
    page.locator("#many-verb").blur()
    enqueue(tenants[0], "new", job_type=JOB)
    with page.expect_response("**/work/"):
        page.clock.run_for(POLL_MS)
    expect(page.locator("h1")).to_have_text("5 items")
    expect(page.locator("#chip-queued")).to_have_text("Queued 1")
    expect(page.get_by_label("Error")).to_have_value("in_reply")
    page.get_by_label("Error").press("Enter")
    expect(page.locator("h1")).to_have_text("3 items")
    page.locator("#sort-worker").click()
    expect(page.locator("th.c-worker")).to_have_attribute("aria-sort", "ascending")
    page.keyboard.press("j")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("1 item")
    expect(page.locator("#id_worker")).to_have_value(WORKERS[1])
    assert "?error=in_reply&sort=worker&worker=ip-10" in page.url
    assert page.evaluate("window.isSamePage")


@pytest.mark.usefixtures("listed")
def test_a_full_page_breaks_no_word_and_is_short_on_a_phone(
    page: Page, tenants: tuple[str, str], superuser: Any
) -> None:
    label_tenant(tenant_id=tenants[1], label="Amber")
    add_job_type("payout.send")
    add_job_type("sms.notify", target="D", max_attempts=1)
    fill(superuser, rows=700, types=("payout.send", "sms.notify"))
    page.reload()
    expect(page.locator("tbody tr")).to_have_count(25)
    expect(page.locator("#alike")).to_have_count(0)
    for width in (1440, 1280):
        page.set_viewport_size({"width": width, "height": 900})
        assert page.locator(".items").evaluate(BROKEN) == []
        assert page.locator(".items").evaluate("table => table.offsetWidth - table.parentNode.clientWidth") <= 0
    page.set_viewport_size({"width": 390, "height": 844})
    assert page.evaluate(OVERFLOW) <= 0
    assert page.evaluate("document.documentElement.scrollHeight") < 2_300
    assert faults(page, "colours") == []
    assert page.evaluate(SMALL_TARGETS) == [1, []]

    page.locator(".fold summary").click()
    enqueue(tenants[0], "new", job_type=JOB)
    before = page.locator("#chip-queued").inner_text()
    page.clock.run_for(POLL_MS)
    expect(page.locator("#chip-queued")).not_to_have_text(before)
    expect(page.locator("#chip-queued")).to_be_visible()


@pytest.mark.usefixtures("listed")
def test_the_keyboard_chooses_a_state_ticks_a_row_and_opens_it(page: Page) -> None:
    page.locator("#chip-stalled").focus()
    page.keyboard.press("Tab")
    page.keyboard.press("Tab")
    expect(page.locator(":focus")).to_have_text("Unknown 3")
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("3 items")
    expect(page.locator("#chip-unknown")).to_be_focused()
    assert faults(page, "everything") == []
    for key in "jjjkx":
        page.keyboard.press(key)
    second = page.locator("tbody tr").nth(1)
    expect(second.get_by_role("checkbox")).to_be_checked()
    address = second.locator("[data-row]").get_attribute("href")
    page.keyboard.press("Enter")
    expect(page).to_have_url(re.compile(f"{address}$"))
