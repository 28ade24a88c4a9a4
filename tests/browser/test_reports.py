"""Verdicts from a provider's file in a browser: with the keyboard alone, on a phone, and without script."""

from collections.abc import Callable
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from tests.browser.sign_in import give_session
from tests.factories.people import add_person
from tests.factories.provider_files import covering, line, provider_file, unknown_payments
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser


def press(page: Page, name: str) -> None:
    """Use a link or a button with the keyboard."""
    page.locator(f"main :is(a, button):has-text('{name}')").first.focus()
    page.keyboard.press("Enter")


@pytest.mark.parametrize("scripted", [True, pytest.param(False, marks=pytest.mark.long)])
def test_a_person_clears_unknown_items_with_a_file(
    scripted: bool, new_page: Callable[..., Page], pages: Pages, superuser: Any, tenants: tuple[str, str]
) -> None:
    keys = unknown_payments(superuser, tenants[0], "paid", "twice", "failed", "missing")
    lines = [line(keys["paid"]), line(keys["twice"]), line(keys["twice"]), line(keys["failed"], "failed")]
    file = provider_file([(*each, "x" * 300) for each in covering(*lines)], headings=[*"abc", "status", "note" * 20])
    add_person("ada", tenants[0])
    page = new_page(java_script_enabled=scripted, viewport={"width": 390, "height": 844})
    give_session(page, pages, "ada")
    page.goto(f"{pages.url}/work/?state=unknown&type=test.job")
    press(page, "Verdicts from a provider")
    page.set_input_files("input[type=file]", {"name": "a.csv", "mimeType": "text/csv", "buffer": file.getvalue()})
    if scripted:
        assert_fits_and_is_readable(page, impacts=ANY)
    press(page, "Read the file")
    expect(page.locator(".sample tbody tr")).to_have_count(5)
    if scripted:
        assert_fits_and_is_readable(page, impacts=ANY)
    page.get_by_label("This export is complete").focus()
    page.keyboard.press("Space")
    press(page, "Compare with the unknown items")
    expect(page.locator(".findings > li")).to_have_count(4)
    expect(page.locator(".findings > li").first).to_contain_text("Perhaps done twice")
    if scripted:
        assert_fits_and_is_readable(page, impacts=ANY)
    expect(page.get_by_role("button", name="Prepare 3 verdicts")).to_be_enabled()
