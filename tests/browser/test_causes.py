"""An outage is one cause, handed over with a note and cleared by keyboard, also without script."""

from collections.abc import Callable
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from fencewatch.workitems import protocol
from fencewatch.workitems.states import State
from tests.browser.sign_in import give_session
from tests.factories.items import add_job_type, claim_one, enqueue, make_item
from tests.factories.people import add_person
from tests.factories.rollups import MINUTE, add_sampled
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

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


@pytest.mark.parametrize("has_script", [True, pytest.param(False, marks=pytest.mark.long)])
def test_an_outage_is_handed_over_and_cleared_by_keyboard_alone(
    has_script: bool, new_page: Callable[..., Page], pages: Pages, outage: None
) -> None:
    page, colleague = (new_page(java_script_enabled=has_script) for _ in range(2))
    give_session(page, pages, "ada")
    page.goto(f"{pages.url}/")
    page.locator(".causes [data-row]").focus()
    for key in ("Tab", "Tab", "Tab", "Enter"):  # the items, those that may have acted, then the empty assignee
        page.keyboard.press(key)
    expect(page.get_by_label("Colleague", exact=True)).to_be_visible()
    page.wait_for_load_state()
    page.keyboard.press("Tab")
    expect(page.locator("#colleague")).to_be_focused()
    page.keyboard.type("otto")
    page.keyboard.press("Tab")
    page.keyboard.type("The desk answers at eight")
    if has_script:
        assert_fits_and_is_readable(page, impacts=ANY)
    page.keyboard.press("Enter")
    expect(page.locator(".causes .taken")).to_contain_text("otto from you")

    give_session(colleague, pages, "otto")
    colleague.goto(f"{pages.url}/")
    expect(colleague.locator(".causes .yours .taken")).to_have_text("You from ada")
    expect(colleague.locator(".causes q")).to_have_text("The desk answers at eight")
    colleague.locator(".causes a").last.focus()
    colleague.keyboard.press("Tab")
    expect(colleague.locator("button:focus")).to_have_text("Reconcile and run again")
    colleague.keyboard.press("Enter")
    expect(colleague.locator("h1")).to_have_text("Run again: 3 items")


def test_a_cause_is_taken_and_put_off(page: Page, pages: Pages, outage: None) -> None:
    give_session(page, pages, "ada")
    page.goto(f"{pages.url}/causes/?state=unknown&type=payout.send")
    page.click("#take summary")
    page.select_option("#take [name=later]", "4")
    page.click("#take button")
    expect(page.locator(".causes .later .taken")).to_contain_text("You later, until")


def test_the_keyboard_leads_from_the_overview_over_the_cause_to_a_preview(
    page: Page, pages: Pages, outage: None, superuser: Any
) -> None:
    give_session(page, pages, "ada")
    (minute,) = superuser.execute("SELECT date_trunc('minute', now()) - interval '1 minute'").fetchone()
    superuser.execute("SELECT roll_up_causes(%s, now())", [minute])
    add_sampled(superuser, minute, minute + MINUTE)
    page.goto(f"{pages.url}/")
    title = page.locator(".causes [data-row]").inner_text()
    for key in ("j", "Enter"):
        page.keyboard.press(key)
    expect(page.locator("h1")).to_have_text(title)
    expect(page.locator("main details[open]")).to_have_count(0)
    expect(page.get_by_role("img", name="Items, last 2 hours")).to_be_visible()
    button = page.locator("#next-step button")
    for size in ({"width": 390, "height": 844}, {"width": 1440, "height": 900}):
        page.set_viewport_size(size)
        expect(button).to_be_in_viewport(ratio=1)
    assert_fits_and_is_readable(page, impacts=ANY)
    page.locator("main .trail a").focus()
    for _ in range(4):  # the items, those that may have acted, the runbook, the button
        page.keyboard.press("Tab")
    expect(button).to_be_focused()
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("Run again: 3 items")


def test_a_live_update_leaves_an_open_form_as_it_is(
    page: Page, pages: Pages, outage: None, tenants: tuple[str, str]
) -> None:
    give_session(page, pages, "ada")
    page.goto(f"{pages.url}/causes/?state=unknown&type=payout.send#assignee")
    page.select_option("#colleague", label="otto")
    page.fill("#note", "The desk answers at eight")
    token = page.input_value("#assignee [name=token]")
    make_item(State.UNKNOWN, tenants[0], "one more", job_type="payout.send")
    page.evaluate("update()")
    expect(page.locator("#first-items tbody tr")).to_have_count(4)
    expect(page.locator("#note")).to_be_focused()
    assert page.input_value("#assignee [name=token]") == token
    page.keyboard.press("Enter")
    expect(page.locator(".causes q")).to_have_text("The desk answers at eight")
