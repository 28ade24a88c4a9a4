"""The inbox in a browser: approving a group, rejecting and replacing items, and acting as second approver."""

import hashlib
from typing import Any

import pytest
from django.contrib.auth import get_user_model
from playwright.sync_api import Page, expect

from fencewatch.workitems import protocol
from fencewatch.workitems.worker import payload_checker
from tests.browser.sign_in import give_session, sign_in
from tests.factories.actions import answer_check
from tests.factories.batches import preview, run, start
from tests.factories.items import add_job_type, enqueue, quarantine, row
from tests.factories.people import add_person
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser

STRUCTURE = {
    "type": "object",
    "count": 1,
    "members": [{"key": "amount", "declared": True, "value": {"type": "string", "length": 6}}],
}


@pytest.fixture
def waiting(tenants: tuple[str, str]) -> None:
    add_job_type()
    add_job_type("money.move", second_person=["approve"], producer_team="treasury" + "y" * 90)
    for number in (1, 2, 3):
        quarantine(tenants[0], f"group-{number}", path="/amount")
    quarantine(tenants[0], "wrong", path="/currency")
    quarantine(tenants[0], "mended", path="/" + "deep/" * 30)
    quarantine(tenants[0], "money", job_type="money.move", path="/iban")
    protocol.reject_intake(b"gone", source="queue:refunds", reason="unparseable", tenant_id=tenants[0])
    enqueue(tenants[0], "wrong", payload_hash=hashlib.sha256(b"other").digest())
    for name in ("pia", "paul"):
        add_person(name, tenants[0], role="approver")


def sign_out(page: Page) -> None:
    page.click(".me > summary")
    page.click("button:has-text('Sign out')")
    page.wait_for_url("**/sign-in/**")


def decide(page: Page, button: str, reason: str) -> None:
    """Click a button on a group's page, then give the reason and start the batch."""
    page.click(f".choices button:has-text('{button}')")
    page.fill("#why-start", reason)
    page.keyboard.press("Enter")
    expect(page.locator("[data-applied]")).to_be_visible()


def test_a_producer_opens_the_inbox_and_decides_and_a_second_person_agrees(
    page: Page, pages: Pages, waiting: None, tenants: tuple[str, str], superuser: Any
) -> None:
    sign_in(page, pages, "pia")
    page.keyboard.press("g")
    page.keyboard.press("i")
    page.wait_for_selector("#inbox")
    expect(page.locator(".groups > li")).to_have_count(4)
    expect(page.locator(".groups > li").first).to_contain_text("3")
    page.click("a.group:has-text('/amount has the wrong type')")

    # a whole group: its payloads are checked first
    decide(page, "Approve", "confirmed with the shop")
    run(1, superuser=superuser)
    assert [answer_check(findings={"structure": STRUCTURE}) for _ in range(3)] == [True] * 3
    run(1, superuser=superuser)
    assert {row(tenants[0], f"group-{n}")["state"] for n in (1, 2, 3)} == {"queued"}
    expect(page.locator("#batch")).to_contain_text("It is in the queue again")

    # one is rejected
    page.goto(f"{pages.url}/inbox/")
    page.click("a.group:has-text('/currency')")
    page.check(".group-members input[type=checkbox]")
    expect(page.locator("[data-ticked]")).to_have_text("1 selected")
    decide(page, "Reject", "sent by mistake")
    run(4, superuser=superuser)
    assert row(tenants[0], "wrong")["outcome_code"] == "rejected"

    # one is replaced, on its own page
    page.goto(f"{pages.url}/inbox/")
    page.click("a.group:has-text('/deep')")
    page.click(".group-members a.digest")
    page.click("#act-replace > summary")
    page.click("#act-replace button[value=empty]")
    page.wait_for_selector("#editor")
    page.wait_for_load_state()
    page.fill("#payload-replace", '{"version": 1}')
    expect(page.locator("#verdict")).to_contain_text("Valid")
    page.fill("#operation-replace", "mended-b")
    page.fill("#why-replace", "the producer sent a corrected one")
    page.click("#send")
    expect(page.locator(".answer")).to_contain_text("Replaced.")
    page.click(".answer a")
    expect(page.locator("#known p:has-text('Replaces') a.digest")).to_have_count(1)
    assert row(tenants[0], "mended-b")["payload_hash"] == hashlib.sha256(b'{"version": 1}').digest()

    # and one needs a second person
    page.goto(f"{pages.url}/inbox/")
    page.click("a.group:has-text('/iban')")
    decide(page, "Approve", "the bank confirmed it")
    expect(page.locator("#batch")).to_contain_text("Waits for a second approver")
    sign_out(page)

    sign_in(page, pages, "paul")
    page.keyboard.press("g")
    page.keyboard.press("s")
    page.wait_for_selector("#requests")
    page.click("a.group:has-text('the bank confirmed it')")
    page.fill("[id^=why-agree]", "seen the letter")
    page.keyboard.press("Enter")
    expect(page.locator("[data-applied]")).to_contain_text("Agreed")
    run(4, superuser=superuser)
    assert answer_check(job_type="money.move") is True
    run(4, superuser=superuser)
    assert row(tenants[0], "money")["state"] == "queued"


def test_a_stale_page_acts_only_on_the_items_that_it_showed(
    page: Page, pages: Pages, waiting: None, tenants: tuple[str, str], superuser: Any
) -> None:
    give_session(page, pages, "pia")
    page.goto(f"{pages.url}/inbox/")
    page.click("a.group:has-text('/amount has the wrong type')")
    page.click(".choices button:has-text('Reject')")
    page.wait_for_selector("#why-start")
    quarantine(tenants[0], "group-4", path="/amount")
    page.fill("#why-start", "sent by mistake")
    page.dblclick(".go button")
    expect(page.locator("[data-applied]")).to_be_visible()
    with page.expect_event("load"):  # going back loads the page anew
        page.go_back()
    run(2, superuser=superuser)
    states = [row(tenants[0], f"group-{n}")["state"] for n in (1, 2, 3, 4)]
    assert states == ["failed_terminal", "failed_terminal", "failed_terminal", "quarantined"]


@pytest.mark.long
def test_the_pages_of_producers_fit_every_width_and_are_readable_by_everybody(
    page: Page, pages: Pages, waiting: None, tenants: tuple[str, str], superuser: Any
) -> None:
    give_session(page, pages, "pia")
    superuser.execute(
        "INSERT INTO second_person_request (item_id, op_digest, tenant_digest, job_type, verb, state, fence, payload_hash, why,"
        " requested_by, expires_at) SELECT item_id, op_digest, tenant_digest, job_type, 'approve', state, fence, payload_hash,"
        " repeat('w', 400), 4711, clock_timestamp() + interval '1 day' FROM work_item WHERE operation_id = 'money'"
    )
    with_faults = {
        "rule": "type",
        "path": "/" + "deep/" * 30,
        "faults": [{"path": "/" + "deep/" * 30, "rule": "type", "detail": "d" * 300}],
    }
    payload_checker.schedule()
    answer_check(reason="schema_invalid", findings={**with_faults, "structure": STRUCTURE})
    addresses = ["/inbox/", "/requests/"]
    page.goto(f"{pages.url}/inbox/")
    addresses += [str(link.get_attribute("href")) for link in page.locator("a.group").all()]
    checked = superuser.execute(
        "SELECT encode(w.op_digest, 'hex') FROM payload_check c JOIN work_item w USING (item_id) WHERE c.ended_as = 'checked'"
    ).fetchone()[0]
    addresses.append(f"/work/{checked}/")
    pia = get_user_model().objects.get(username="pia")
    batches = [preview(pia, "reject", [row(tenants[0], f"group-{n}")["op_digest"] for n in (1, 2, 3)]) for _ in (1, 2)]
    start(pia, batches[0])
    run(1, superuser=superuser)
    addresses += ["/batches/", *(f"/batches/{batch}/" for batch in batches)]
    for address in addresses:
        page.goto(f"{pages.url}{address}")
        assert_fits_and_is_readable(page, impacts=ANY)
