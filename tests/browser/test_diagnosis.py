"""An approver checks a group's payloads with one press, and reads what is wrong with them."""

import pytest
from playwright.sync_api import Page, expect

from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.states import Target
from tests.browser.sign_in import give_session
from tests.factories.invalid_payloads import VERSION_7, refuse, run_checks
from tests.factories.jobs import define_and_sync
from tests.factories.people import add_person
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser


def test_one_click_leads_to_the_differences_and_the_next_to_a_replacement(
    page: Page, pages: Pages, tenants: tuple[str, str]
) -> None:
    with registry.isolated():
        job = define_and_sync(Target.D)
    refuse(job, tenants[0], *VERSION_7)
    refuse(job, tenants[1], *VERSION_7[:2])
    add_person("pia", *tenants, role="approver")
    give_session(page, pages, "pia")
    page.goto(f"{pages.url}/inbox/")
    page.click("a.group:has-text('Unsupported version 7')")
    page.press("#act .primary:has-text('Check payloads')", "Enter")
    expect(page.locator("#diagnosis .statement")).to_have_text("All 6 being checked")
    assert run_checks(job, scheduled=False) == 6
    expect(page.locator(".differences tr:has-text('/amount') .c-share")).to_have_text("all 6")
    assert_fits_and_is_readable(page, impacts=ANY)
    page.click("#act .primary:has-text('Replace')")
    expect(page.locator("#payload-replace")).to_be_visible()
    expect(page.locator(".remedy")).to_contain_text("send /amount as an integer")
    assert_fits_and_is_readable(page, impacts=ANY)
