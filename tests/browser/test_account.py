"""The account page in a browser."""

import pytest
from playwright.sync_api import Page, expect

from fencewatch.dashboard.people import tokens
from tests.browser.sign_in import sign_in
from tests.factories.account_page import IPHONE, NEW_PASSWORD, is_signed_in
from tests.factories.people import PASSWORD, add_person, signed_in
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable

pytestmark = pytest.mark.browser


def test_somebody_makes_a_token_ends_a_session_and_changes_the_password(
    page: Page, pages: Pages, tenants: tuple[str, str]
) -> None:
    ada = add_person("ada", *tenants)
    sign_in(page, pages, "ada")
    ada.refresh_from_db()  # the server has replaced the tests' cheap hash
    phone = signed_in(ada, HTTP_USER_AGENT=IPHONE)
    assert is_signed_in(phone)
    page.click(".me summary")
    page.get_by_role("link", name="Your account").click()
    page.click("#add-token summary")
    page.get_by_label("Label").fill("nightly report")
    page.get_by_role("button", name="Create token").click()
    secret = page.inner_text("#new-token")
    for closed in ("#password summary", "#add-token summary"):
        page.click(closed)
    assert_fits_and_is_readable(page)
    page.reload()
    expect(page.locator("#tokens tbody")).to_contain_text("Read only")
    assert secret not in page.content()
    assert len(tokens.tokens_of(user_id=ada.pk)) == 1

    page.get_by_role("button", name="End the session in Safari on iOS").click()
    expect(page.locator("#sessions tbody tr")).to_have_count(1)
    assert not is_signed_in(phone)

    assert tokens.authenticate(secret)
    page.click("#password summary")
    page.fill("#current-password", PASSWORD)
    for field in ("#new-password", "#new-password-again"):
        page.fill(field, NEW_PASSWORD)
    page.click("#password button")
    expect(page.locator("[data-applied]")).to_contain_text("Your password is changed")
    assert tokens.authenticate(secret) is None
