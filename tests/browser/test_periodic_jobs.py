"""The schedules of periodic jobs on the Job types page."""

from typing import Any

import pytest
from playwright.sync_api import Page, expect

from tests.browser.sign_in import give_session
from tests.factories.people import add_person
from tests.factories.periodic import deploy, tick, years_go_by
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable


@pytest.mark.long
def test_schedules_fit_and_are_readable(page: Page, pages: Pages, superuser: Any) -> None:
    daily = deploy(name="billing.daily", cron="0 6 * * *", timezone="Europe/Berlin", cron_tenants="all")
    long = ",".join(map(str, range(60))) + " 3 * * *"
    deploy(name="billing.missed", cron=long, timezone="America/Argentina/Buenos_Aires", cron_tenants="all")
    years_go_by(superuser)
    tick(daily, "billing.daily")
    tick(deploy(name="billing.no_tenant"), "billing.no_tenant")
    add_person("noor", None)
    give_session(page, pages, "noor")
    page.goto(f"{pages.url}/job-types/?type=billing.daily")
    expect(page.locator('[id="t-billing.daily"]')).to_contain_text("06:00 CE")
    expect(page.locator('[id="t-billing.daily"]')).to_contain_text("Last skipped")
    assert_fits_and_is_readable(page)
