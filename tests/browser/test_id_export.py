"""Exporting the ids of ticked items, and of a list, in a browser."""

import json
from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

from fencewatch.workitems.states import State
from tests.browser.sign_in import give_session
from tests.factories.items import add_job_type, make_item
from tests.factories.people import add_person, digest_of
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser


def test_ticked_items_and_a_list_are_exported(
    new_page: Callable[..., Page], pages: Pages, tenants: tuple[str, str]
) -> None:
    add_job_type()
    for state, name in ((State.UNKNOWN, "0012"), (State.UNKNOWN, "other"), (State.SUCCEEDED, "done")):
        make_item(state, tenants[0], name)
    add_person("omar", tenants[0])
    page = new_page()
    give_session(page, pages, "omar")

    def exported() -> list[str]:
        page.get_by_role("button", name="Export ids").click()
        page.get_by_label("Reason").fill("A ticket at the bank")
        page.get_by_label("JSON").check()
        with page.expect_download() as download:
            page.get_by_label("Reason").press("Enter")
        return [row["operation_id"] for row in json.loads(download.value.path().read_text())["items"]]

    page.goto(f"{pages.url}/work/?state=succeeded")
    assert exported() == ["done"]
    page.goto(f"{pages.url}/work/?state=unknown")
    page.check(f"input[name=item][value^='{digest_of(tenants[0], '0012')}']")
    assert exported() == ["0012"]
    expect(page.locator("h1")).to_have_text("Export the ids of 1 selected item")
    assert_fits_and_is_readable(page, impacts=ANY)
