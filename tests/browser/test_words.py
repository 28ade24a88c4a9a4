"""The texts of pages in a browser: about waiting work, about decisions, and about the results of actions."""

from typing import Any
from uuid import uuid4

import pytest
from playwright.sync_api import Page, expect

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.operations import actions
from fencewatch.workitems.states import QuarantineReason, State
from tests.browser.sign_in import give_session
from tests.factories.actions import act, check_payload_now, seen
from tests.factories.items import add_job_type, claim_one, enqueue, make_item, row
from tests.factories.people import add_person, digest_of
from tests.fixtures.chromium import Complaints
from tests.fixtures.processes import Pages
from tests.fixtures.readability import assert_fits_and_is_readable, themes

pytestmark = pytest.mark.browser

MENU = "[...document.querySelectorAll('.main-nav a')].filter(link => link.offsetParent).map(link => link.getBoundingClientRect())"
SAME_COLOUR = """(banner, name) => {
    const probe = document.body.appendChild(document.createElement('i'));
    probe.style.color = `var(--${name})`;
    const same = getComputedStyle(probe).color === getComputedStyle(banner).borderLeftColor;
    probe.remove();
    return same;
}"""
SCHEMAS = {"1": {"type": "object", "required": ["account"], "properties": {"amount": {"type": "integer"}}}}


def hold(person: Any, job_type: str = "test.job") -> None:
    with operator_context(person.pk, writes=True):
        held = actions.hold(job_type, seen_until=None, hours=4, reason="the provider is down", token=uuid4())
    assert held.outcome == "applied"


def quarantine(tenant: str, operation: str, **detail: Any) -> str:
    enqueue(tenant, operation)
    protocol.quarantine(claim_one(), reason=QuarantineReason.SCHEMA_INVALID, detail=detail)
    return digest_of(tenant, operation)


def assert_banner(page: Page, colour: str, says: str) -> None:
    """Check that the banner has this colour in both themes, and also an icon and a text."""
    banner = page.locator(".answer").first
    expect(banner).to_contain_text(says)
    expect(banner.locator("svg.mark").first).to_be_visible()
    for theme in themes(page):
        assert banner.evaluate(SAME_COLOUR, colour), (theme, page.url)


def press(page: Page, verb: str, reason: str = "asked the producer") -> None:
    if page.locator(f"#act-{verb}[open]").count() == 0:
        page.click(f"#act-{verb} > summary")
    page.fill(f"#why-{verb}", reason)
    page.click(f"#act-{verb} button[type=submit]")


@pytest.mark.parametrize(
    "role",
    [
        pytest.param("viewer", marks=pytest.mark.long),
        "operator",
        pytest.param("approver", marks=pytest.mark.long),
        "auditor",
    ],
)
def test_the_menu_shows_every_page_on_a_phone(role: str, page: Page, pages: Pages, tenants: tuple[str, str]) -> None:
    add_person("mia", tenants[0], role=role)
    give_session(page, pages, "mia")
    page.goto(f"{pages.url}/")
    for width, rows in ((320, 3), (390, 2), (1200, 1)):
        page.set_viewport_size({"width": width, "height": 800})
        links = page.evaluate(MENU)
        assert len(links) == page.locator(".main-nav a").count() >= 8
        assert all(0 <= link["left"] < link["right"] <= width for link in links)
        assert len({link["top"] for link in links}) <= rows, f"more than {rows} rows at {width} pixels"


def test_work_of_a_held_job_type_says_until_when_by_whom_and_why(
    page: Page, pages: Pages, tenants: tuple[str, str]
) -> None:
    add_job_type()
    omar, pia = add_person("omar", None), add_person("pia", None, role="approver")
    approved = quarantine(tenants[0], "approved", path="/amount", rule="type")
    enqueue(tenants[0], "waits")
    waits = digest_of(tenants[0], "waits")
    hold(omar)
    give_session(page, pages, "pia")
    page.goto(f"{pages.url}/work/{waits}/")
    expect(page.locator("#known")).to_contain_text("Its job type is paused until")
    expect(page.locator("#next-step")).to_contain_text("omar paused it")
    expect(page.locator("#act")).to_contain_text("Wait for the pause to end")
    assert_fits_and_is_readable(page)
    page.goto(f"{pages.url}/work/?state=queued")
    expect(page.locator("td.c-situation")).to_contain_text("by omar: “the provider is down”")
    assert_fits_and_is_readable(page)
    check_payload_now(pia, bytes.fromhex(approved), tenants[0], "approved")
    page.goto(f"{pages.url}/work/{approved}/")
    press(page, "approve")
    assert_banner(page, "succeeded", "Approved.")
    expect(page.locator(".answer")).to_contain_text(
        "by omar: “the provider is down”. After that, a worker claims it automatically."
    )
    page.goto(f"{pages.url}/job-types/?type=test.job")
    expect(page.locator(".hold-line")).to_contain_text("by omar: the provider is down")


def test_what_was_done_is_green_and_what_was_not_is_amber_or_red(
    page: Page, pages: Pages, tenants: tuple[str, str], complaints: Complaints
) -> None:
    complaints.expect(r"the server responded with a status of (409|422)")
    add_job_type()
    add_person("pia", tenants[0], role="approver")
    rejected, moved = (quarantine(tenants[0], name, path="/amount", rule="type") for name in ("rejected", "moved"))
    give_session(page, pages, "pia")
    page.goto(f"{pages.url}/work/{rejected}/")
    press(page, "reject")
    assert_banner(page, "succeeded", "Rejected. The item has ended.")
    expect(page.locator("#item .badge.large")).to_have_text("Closed")
    assert_fits_and_is_readable(page)
    page.goto(f"{pages.url}/work/{moved}/")
    press(page, "reject", reason=" ")
    assert_banner(page, "failed", "Reject: nothing was done. Enter a reason")
    assert_fits_and_is_readable(page)
    page.fill("#why-reject", "asked the producer")
    pia = add_person("paul", tenants[0], role="approver")
    assert act(pia, "reject", bytes.fromhex(moved), seen(tenants[0], "moved")).outcome == "applied"
    page.click("#act-reject button[type=submit]")
    assert_banner(page, "stalled", "Reject: nothing was done. It changed after you opened")
    assert_fits_and_is_readable(page)
    page.goto(f"{pages.url}/work/?closed=yes")
    expect(page.locator("#work-title")).to_have_text("2 items")
    expect(page.locator("td.c-situation").first).to_have_text("a person rejected it")
    assert_fits_and_is_readable(page)
    page.goto(f"{pages.url}/")
    expect(page.locator(".flow a.s-failed_terminal strong")).to_have_text("0")


def test_a_replacement_with_the_same_fault_is_refused_and_what_was_typed_stays(
    page: Page, pages: Pages, tenants: tuple[str, str], complaints: Complaints
) -> None:
    complaints.expect("the server responded with a status of 422")
    add_job_type(schemas=SCHEMAS)
    add_person("pia", tenants[0], role="approver")
    digest = quarantine(tenants[0], "wrong", path="/amount", rule="type", wanted="integer")
    before = row(tenants[0], "wrong")
    give_session(page, pages, "pia")
    page.goto(f"{pages.url}/")
    expect(page.locator(".causes")).to_contain_text("/amount must be an integer")
    page.goto(f"{pages.url}/work/{digest}/")
    page.click("#act-replace > summary")
    page.click("#act-replace button[value=empty]")
    page.wait_for_selector("#editor")
    page.wait_for_load_state()
    page.fill("#why-replace", "the producer sent a corrected one")
    page.fill("#payload-replace", '{"version": 1, "account": "x", "amount": "3"}')
    expect(page.locator("#verdict")).to_have_text("/amount must be an integer")
    page.click("#send")
    expect(page.locator("#result")).to_contain_text("Nothing was sent. Correct the payload")
    expect(page.locator("#verdict")).to_have_text("/amount must be an integer")
    expect(page.locator("#payload-replace")).to_have_value('{"version": 1, "account": "x", "amount": "3"}')
    assert row(tenants[0], "wrong") == before
    assert_fits_and_is_readable(page)
    page.fill("#payload-replace", '{"version": 1, "account": "x", "amount": 3}')
    expect(page.locator("#verdict")).to_contain_text("Valid")
    page.click("#send")
    assert_banner(page, "succeeded", "Replaced.")


def test_an_unknown_item_says_when_its_system_is_asked_by_itself(
    page: Page, pages: Pages, tenants: tuple[str, str]
) -> None:
    add_job_type(backoff_seconds=600)
    add_job_type("by.hand", target="D", max_attempts=1, settle_seconds=0)
    add_person("otto", tenants[0])
    make_item(State.UNKNOWN, tenants[0], "asked")
    make_item(State.UNKNOWN, tenants[0], "told", job_type="by.hand")
    give_session(page, pages, "otto")
    page.goto(f"{pages.url}/work/{digest_of(tenants[0], 'asked')}/")
    expect(page.locator("#next-step")).to_contain_text("Fencewatch asks the system at about")
    expect(page.locator("#next-step")).to_contain_text("(try 1 of 8)")
    assert_fits_and_is_readable(page)
    page.goto(f"{pages.url}/work/{digest_of(tenants[0], 'told')}/")
    expect(page.locator("#next-step")).to_contain_text("Fencewatch cannot ask this system.")
