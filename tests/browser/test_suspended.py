"""An open page says within one poll that the database is suspended, and that it no longer is."""

from typing import Any

import pytest
from playwright.sync_api import Page, expect

from tests.browser.sign_in import Enter
from tests.factories.restores import restore, suspend


@pytest.mark.long
def test_the_banner_comes_and_goes_without_a_reload(page: Page, enter: Enter, superuser: Any) -> None:
    enter(page)
    banner = page.locator("#suspended")
    expect(banner).to_be_hidden()
    suspend(superuser)
    page.evaluate("update()")
    expect(banner).to_contain_text("The database is suspended")
    expect(banner).to_be_visible()
    restore()
    page.evaluate("update()")
    expect(banner).to_be_hidden()
    expect(page.locator("#status summary").get_by_text("new operations are in doubt")).to_be_visible()
