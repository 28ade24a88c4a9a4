"""The readiness board in a browser: one click confirms the prefilled attestations, and new results appear by polling."""

import pytest
from playwright.sync_api import Page, expect

from tests.browser.sign_in import give_session
from tests.factories.items import add_job_type
from tests.factories.people import add_person
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable

pytestmark = pytest.mark.browser


@pytest.mark.long
def test_a_person_confirms_with_one_click_and_sees_new_results_without_a_reload(
    page: Page, pages: Pages, tenants: tuple[str, str], superuser: object
) -> None:
    add_job_type("billing.refund", owner="Billing")
    add_job_type("ledger.post", target="B", owner="Finance")
    add_person("omar", None)
    give_session(page, pages, "omar")
    page.goto(f"{pages.url}/readiness/")
    assert_fits_and_is_readable(page)
    page.click("#confirm button[type=submit]")
    expect(page.locator("[data-applied]")).to_contain_text("Confirmed.")
    page.click("text=billing.refund")
    expect(page.locator("h1")).to_have_text("billing.refund")
    expect(page.locator("#readiness")).to_contain_text("omar, ")
    superuser.execute(  # type: ignore[attr-defined]
        "INSERT INTO control_check (job_type, code, passed, says)"
        " VALUES ('billing.refund', 'claimed_once', false, 'Both got it.')"
    )
    expect(page.locator("#readiness")).to_contain_text("Both got it.")
    assert_fits_and_is_readable(page)
