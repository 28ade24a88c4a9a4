"""Pending items, a pause and a contradicting webhook fit the window, and can be read in both themes."""

from typing import Any

import pytest
from playwright.sync_api import Page, expect

from tests.browser.sign_in import give_session
from tests.factories.api_jobs import DAY, Shop, acts_and_answers
from tests.factories.payment_provider import answer, provider
from tests.factories.people import add_person
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable

pytestmark = [pytest.mark.browser, pytest.mark.long]

PENDING = {"id": "re_1", "status": "pending"}


def test_the_overview_leads_to_a_pending_item_whose_webhooks_then_disagree(
    page: Page, pages: Pages, own_job_types: None, tenants: tuple[str, str], superuser: Any
) -> None:
    with provider() as bank:
        shop = Shop(bank, superuser, tenants[0])
        shop.define(look_up="/payments/{key}", remembers_keys=DAY)
        shop.run(acts_and_answers(200, PENDING))
        shop.run(answer(200, PENDING))
        shop.run(answer(429, headers={"Retry-After": "600"}))
    add_person("noor", tenants[0])
    give_session(page, pages, "noor")
    page.goto(f"{pages.url}/")
    expect(page.locator("#status")).to_contain_text("has asked for a pause")
    assert_fits_and_is_readable(page)
    page.click(".flow a.s-pending")
    expect(page.locator(".chip[aria-current]")).to_contain_text("Pending")
    assert_fits_and_is_readable(page)
    page.click("a[data-row]")
    expect(page.locator(".timeline")).to_contain_text("2 follow-ups")
    assert_fits_and_is_readable(page)
    shop.job.settle("succeeded", key="1", tenant=shop.tenant)
    shop.job.settle("failed", key="1", tenant=shop.tenant)
    page.reload()
    expect(page.locator("#known")).to_contain_text("A webhook says that it failed")
    assert_fits_and_is_readable(page)
