"""Items that wait for a limit, on the pages that show them."""

from typing import Any

import pytest
from playwright.sync_api import Page, expect

from tests.browser.sign_in import give_session
from tests.factories.items import add_job_type, claim_one, enqueue
from tests.factories.limit_waits import drain, limit
from tests.factories.people import add_person, digest_of
from tests.factories.worker_reports import report, wait_minutes
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable


@pytest.mark.long
def test_limits_fit_and_are_readable(page: Page, pages: Pages, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(lease=600)
    enqueue(tenants[0], "runs")
    claim_one()
    limit({"by": "tenant", "most": 1}, {"by": "argument", "most": 1_000, "seconds": 90}, priority=-10)
    for number in (3, 2, 1):
        enqueue(tenants[0], f"op-{number}")
    wait_minutes(superuser, 40)
    drain(superuser)
    add_person("noor", None)
    give_session(page, pages, "noor")
    for address, words in {
        "/": "the oldest wait for a limit",
        "/work/": "queued behind a limit: 1 running at once for each tenant",
        f"/work/{digest_of(tenants[0])}/": "The limit of 1 running at once for each tenant is full.",
        "/job-types/": "1,000 starts per 90 seconds for each “account”",
    }.items():
        report()
        page.goto(f"{pages.url}{address}")
        expect(page.locator("main")).to_contain_text(words)
        assert_fits_and_is_readable(page)
