"""Two-person approval in a browser: the navigation counts the request, and its page shows reasons and decision."""

import pytest
from playwright.sync_api import Page, expect

from fencewatch.workitems import protocol
from tests.browser.sign_in import Shown, give_session
from tests.factories.actions import EVIDENCE, act, seen
from tests.factories.items import add_job_type, claim_one, enqueue, row
from tests.factories.people import add_person
from tests.factories.second_person import send_request
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable

pytestmark = pytest.mark.browser


def test_the_navigation_says_that_a_request_waits_and_the_card_what_it_rests_on(
    page: Page, pages: Pages, unknown: Shown, tenants: tuple[str, str]
) -> None:
    add_job_type("plain.call", target="D", max_attempts=1, ceiling=2, settle_seconds=0, answer_valid_seconds=3600)
    enqueue(tenants[0], "call", job_type="plain.call")
    claim = claim_one(job_type="plain.call")
    protocol.begin(claim)
    protocol.park(claim, outcome_code="timeout")
    ada, _ = (add_person(name, tenants[0]) for name in ("ada", "bob"))
    looked = seen(tenants[0], "call")
    assert act(ada, "verdict", claim.op_digest, looked, verdict="did_not_happen").outcome == "applied"

    give_session(page, pages, "bob")
    page.goto(f"{pages.url}/")
    expect(page.locator("#to-decide")).to_be_hidden()
    assert send_request(ada, "redrive", claim.op_digest, seen(tenants[0], "call")).outcome == "applied"
    expect(page.locator("#to-decide")).to_have_text("1 to decide")  # by the next poll
    page.click("nav a:has-text('Requests')")
    expect(page.locator(".request")).to_contain_text(EVIDENCE)
    expect(page.locator(".request")).to_contain_text("It may have acted since")
    assert_fits_and_is_readable(page)
    page.set_viewport_size({"width": 1440, "height": 900})
    page.click("summary:has-text('Agree')")
    page.locator("form[action$='/agree/'] input[name=reason]").fill("looked at the ticket")
    page.click("button:has-text('Agree: run again')")
    expect(page.locator(".answer")).to_contain_text("Will run again")
    expect(page.locator("#to-decide")).to_be_hidden()
    assert row(tenants[0], "call")["state"] == "queued"
