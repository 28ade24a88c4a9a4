"""The overview during an outage: few words, one button for each cause, and readable at every width."""

from typing import Any

import pytest
from playwright.sync_api import Page, expect

from tests.browser.sign_in import give_session
from tests.factories.outage import outage
from tests.factories.people import add_person
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser

MOST_WORDS = 290


def test_an_outage_takes_few_words_and_one_button_for_each_cause(
    page: Page, pages: Pages, tenants: tuple[str, str], superuser: Any
) -> None:
    outage(superuser, tenants)
    add_person("omar", None)
    give_session(page, pages, "omar")
    page.goto(f"{pages.url}/")
    rows = page.locator(".causes tbody tr")
    expect(rows).to_have_count(15)
    expect(page.locator(".tile-chart .spark")).to_have_count(4)
    assert [row.locator("button, .button").count() for row in rows.all()] == [1] * 15
    words = page.inner_text("main")
    assert len(words.split()) <= MOST_WORDS, words
    assert "What to do" not in words, "it is behind the status line"
    page.click("#status summary")
    assert page.inner_text("main").count("What to do") == 1
    assert_fits_and_is_readable(page, impacts=ANY)
    page.set_viewport_size({"width": 390, "height": 800})
    page.get_by_role("button", name="Reconcile and run again").click()
    expect(page.locator("h1")).to_have_text("Run again: 4 items")
