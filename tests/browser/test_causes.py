"""An outage is one cause, assigned with a note and cleared by keyboard. tests/demo covers phones and no JavaScript."""

from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

from fencewatch.workitems import protocol
from tests.browser.readability import assert_fits_and_is_readable
from tests.browser.sign_in import POLL_MS, give_session
from tests.factories.items import add_job_type, claim_one, enqueue
from tests.factories.people import add_person
from tests.fixtures.processes import Pages

pytestmark = pytest.mark.browser


@pytest.fixture
def outage(tenants: tuple[str, str]) -> None:
    """Three unknown payouts with two kinds of errors, and two people who look after them."""
    add_job_type("payout.send")
    for number, code in enumerate(("ambiguous:ReadTimeout", "ambiguous:ReadTimeout", "cannot_tell")):
        enqueue(tenants[0], f"op-{number}", job_type="payout.send")
        claim = claim_one(job_type="payout.send")
        protocol.begin(claim)
        protocol.park(claim, outcome_code=code)
    for name in ("ada", "otto"):
        add_person(name, tenants[0])


def test_an_outage_is_taken_and_cleared_by_keyboard_alone(page: Page, pages: Pages, outage: None) -> None:
    give_session(page, pages, "ada")
    page.goto(f"{pages.url}/")
    page.locator(".causes a").first.focus()
    for _ in range(5):  # two kinds of errors, the runbook, and the button that is about all items
        page.keyboard.press("Tab")
    expect(page.locator("button:focus")).to_have_text("Take it")
    page.keyboard.press("Enter")
    expect(page.locator(".taken")).to_contain_text("You have it")
    page.locator(".causes a").last.focus()
    page.keyboard.press("Tab")
    expect(page.locator("button:focus")).to_have_text("Ask about all 3, and run again what did not happen")
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("Run again: 3 items")


def test_a_note_that_somebody_types_survives_news_and_reaches_a_colleague(
    new_page: Callable[..., Page], pages: Pages, outage: None
) -> None:
    page = new_page()
    page.clock.install()
    give_session(page, pages, "ada")
    page.goto(f"{pages.url}/")
    page.click(".take summary >> nth=0")
    page.fill(".take [name=note] >> nth=0", "The desk answers at eight")
    page.clock.run_for(2 * POLL_MS)
    expect(page.locator(".take [name=note]").first).to_have_value("The desk answers at eight")
    assert_fits_and_is_readable(page)
    page.select_option(".take [name=later] >> nth=0", "4")
    page.click(".take-more button >> nth=0")
    expect(page.locator("[aria-labelledby=later-title]")).to_contain_text("3 payout.send")
    colleague = new_page()
    give_session(colleague, pages, "otto")
    colleague.goto(f"{pages.url}/")
    expect(colleague.locator(".taken")).to_contain_text("ada has it")
    expect(colleague.locator(".taken")).to_contain_text("“The desk answers at eight”")
