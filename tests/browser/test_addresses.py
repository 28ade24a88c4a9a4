"""After a refused action, the address of the page can be reloaded, shared and opened again."""

from collections.abc import Callable
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from fencewatch.workitems.states import State
from tests.browser.sign_in import Shown, give_session
from tests.factories.actions import audit_entries
from tests.factories.items import add_job_type, make_item
from tests.factories.people import PASSWORD, digest_of
from tests.fixtures.chromium import Complaints
from tests.fixtures.processes import Pages

pytestmark = pytest.mark.browser


def test_a_refused_verdict_leaves_an_address_that_leads_to_the_item(
    page: Page,
    new_page: Callable[..., Page],
    pages: Pages,
    unknown: Shown,
    tenants: tuple[str, str],
    superuser: Any,
    complaints: Complaints,
) -> None:
    add_job_type("plain.call", target="D", max_attempts=1, settle_seconds=0)
    make_item(State.UNKNOWN, tenants[0], "plain", job_type="plain.call")
    complaints.expect("422")
    item = f"{pages.url}/work/{digest_of(tenants[0], 'plain')}/"
    give_session(page, pages, "noor")
    page.goto(item)
    page.click("#act-verdict > summary")
    page.check("#act-verdict input[value=happened]")
    page.click("#act-verdict .pace summary")
    page.fill("#evidence-verdict", "the desk found it")
    page.fill("#why-verdict", "plain")  # names the item, which the database refuses
    page.click("#act-verdict button[type=submit]")
    expect(page.locator(".answer")).to_contain_text("nothing was done")
    assert page.url == item
    page.click(".trail a")
    page.wait_for_url("**/work/")
    page.go_back()  # and no question whether to send the form again
    expect(page.locator("#act-verdict")).to_be_visible()
    page.reload()
    page.click("#act-verdict > summary")
    expect(page.locator("#evidence-verdict")).to_have_value("the desk found it")
    assert len(audit_entries(superuser, "verdict")) == 1

    page.goto(f"{item}verdict/")  # as it was bookmarked, or shared by a browser without script
    assert page.url == item
    page.goto("about:blank")  # the next sign-in stores a stronger hash, which ends this person's older sessions
    other = new_page()
    other.goto(f"{item}verdict/")
    other.fill("input[name=username]", "noor")
    other.fill("input[name=password]", PASSWORD)
    other.click("button:has-text('Sign in')")
    other.wait_for_url(item)
    expect(other.locator("#act-verdict")).to_be_visible()
    assert len(audit_entries(superuser, "verdict")) == 1
