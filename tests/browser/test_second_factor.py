"""A second factor and a recent sign-in in a browser, with codes from pyotp."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import pyotp
import pytest
from django.conf import settings
from playwright.sync_api import Page, expect

from fencewatch.workitems.states import State
from tests.browser.sign_in import sign_in
from tests.factories.items import add_job_type, make_item, row
from tests.factories.people import PASSWORD, add_person, digest_of
from tests.factories.second_factor import proved
from tests.fixtures.chromium import Complaints
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable

pytestmark = pytest.mark.browser


def next_code(app: pyotp.TOTP) -> str:
    """The code after the current one, which the set-up may have used."""
    return app.at(datetime.now(UTC) + timedelta(seconds=30))


def enter_code(page: Page, code: str, button: str = "Verify") -> None:
    page.fill("#code", code)
    with page.expect_navigation():
        page.get_by_role("button", name=button).click()


def sign_out_and_give_password(page: Page, pages: Pages) -> None:
    page.context.clear_cookies()
    page.goto(f"{pages.url}/")
    page.fill("input[name=username]", "ada")
    page.fill("input[name=password]", PASSWORD)
    page.click("button:has-text('Sign in')")
    expect(page.locator("h1")).to_have_text("Enter your code")


def test_a_second_factor_from_set_up_to_recovery_code(
    new_page: Callable[..., Page], pages: Pages, tenants: tuple[str, str], complaints: Complaints
) -> None:
    complaints.expect("status of 422")
    page = new_page()
    add_person("ada", tenants[0])
    sign_in(page, pages, "ada")
    page.goto(f"{pages.url}/account/")
    page.click("text=Set up a second factor")
    app = pyotp.TOTP(page.inner_text("#key").replace(" ", ""))
    assert_fits_and_is_readable(page)
    enter_code(page, app.now(), "Switch on")
    expect(page.locator("#recovery-codes li")).to_have_count(10)
    recovery_code = page.inner_text("#recovery-codes li")
    assert_fits_and_is_readable(page)
    page.click("text=I have saved them")
    expect(page.locator("#second-factor")).to_contain_text("10 left")

    for code, refusal in ((next_code(app), "already used"), (recovery_code, "Wrong code")):
        sign_out_and_give_password(page, pages)
        enter_code(page, code)
        expect(page.locator("#overview")).to_be_visible()
        sign_out_and_give_password(page, pages)
        enter_code(page, code)
        expect(page.locator("form [role=alert]")).to_contain_text(refusal)
    assert_fits_and_is_readable(page)


def test_confirming_a_sign_in_keeps_the_reason_and_performs_nothing(
    new_page: Callable[..., Page], pages: Pages, tenants: tuple[str, str], superuser: Any, complaints: Complaints
) -> None:
    complaints.expect("status of 403")
    page, ada = new_page(), add_person("ada", tenants[0])
    add_job_type(recent_sign_in_seconds=300)
    make_item(State.QUEUED, tenants[0])
    session = proved(ada, minutes_ago=6).cookies[settings.SESSION_COOKIE_NAME]
    page.context.add_cookies([{"name": session.key, "value": session.value, "url": pages.url}])
    page.goto(f"{pages.url}/account/second-factor/")
    app = pyotp.TOTP(page.inner_text("#key").replace(" ", ""))
    enter_code(page, app.now(), "Switch on")

    page.goto(f"{pages.url}/work/{digest_of(tenants[0])}/")
    page.click("#act-abandon > summary")
    expect(page.locator("#act-abandon .recent-sign-in")).to_contain_text("within the last 5 min")
    page.fill("#why-abandon", "the order was cancelled")
    page.click("#act-abandon button[type=submit]")
    expect(page.locator(".answer")).to_contain_text("needs a recent sign-in")
    assert_fits_and_is_readable(page)
    page.click("#act-abandon >> text=Confirm your sign-in >> nth=-1")
    page.fill("#password", PASSWORD)
    page.get_by_role("button", name="Confirm").click()
    enter_code(page, next_code(app))
    expect(page.locator("#why-abandon")).to_be_visible()
    expect(page.locator("#why-abandon")).to_have_value("the order was cancelled")
    assert row(tenants[0])["state"] == "queued"
    page.click("#act-abandon button[type=submit]")
    expect(page.locator(".answer[data-applied]")).to_be_visible()
    entries = superuser.execute("SELECT outcome FROM audit_entry WHERE verb = 'abandon' ORDER BY entry_id")
    assert entries.fetchall() == [("refused",), ("applied",)]
