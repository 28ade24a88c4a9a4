"""If the database becomes unreachable, an open page says so, keeps its content, and later continues by itself."""

from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

from tests.browser.sign_in import Shown
from tests.fixtures.chromium import Complaints
from tests.fixtures.cluster import Database
from tests.fixtures.poolers import Pooler
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable

pytestmark = pytest.mark.browser

# A pool gives up a connection after 5 seconds, and a page asks for itself again after 10.
PATIENCE_MS = 45_000


@pytest.fixture
def pages(start_pages: Callable[..., Pages], pooler: Pooler, database: Database) -> Pages:
    return start_pages(**pooler.urls(database))


def test_a_database_that_goes_away_is_named_and_the_page_comes_back_by_itself(
    new_page: Callable[..., Page],
    enter: Callable[[Page], None],
    pages: Pages,
    unknown: Shown,
    pooler: Pooler,
    complaints: Complaints,
) -> None:
    page = new_page()
    complaints.expect("503")
    enter(page)
    pooler.stop()
    page.set_default_navigation_timeout(PATIENCE_MS)
    answer = page.goto(f"{pages.url}/work/{unknown.full}/")
    assert answer is not None
    assert answer.status == 503
    expect(page.locator("h1")).to_have_text("The database does not answer")
    expect(page.locator("main")).to_contain_text(
        "Nothing is lost: workers wait for the database and continue automatically."
    )
    assert_fits_and_is_readable(page)

    pooler.start()
    expect(page.locator("h1")).to_have_text(unknown.short, timeout=PATIENCE_MS)


@pytest.mark.long
def test_a_region_says_that_the_database_is_away_and_stops_saying_so(
    page: Page, enter: Callable[[Page], None], pooler: Pooler, complaints: Complaints
) -> None:
    complaints.expect("503")
    enter(page)
    pooler.stop()
    strip = page.locator("#no-answer")
    expect(strip).to_contain_text("The database does not answer. This page shows old data", timeout=PATIENCE_MS)
    expect(page.locator(".tile.s-unknown b")).to_have_text("3")
    pooler.start()
    expect(strip).to_be_hidden(timeout=PATIENCE_MS)
    expect(page.locator("#live")).to_have_attribute("data-live", "on")
