"""On-call sees the first cause at once, and pauses its job type for one tenant while the others go on."""

import pytest
from playwright.sync_api import expect

from fencewatch.workitems import protocol
from tests.browser.sign_in import give_session
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, quarantine
from tests.factories.pauses import digest_of_tenant, pause
from tests.factories.people import add_person
from tests.factories.task_runs import all_tasks_ran, pass_seconds
from tests.factories.worker_reports import pass_minutes, report
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser

PAYOUTS = "payout.send"


@pytest.fixture
def omar(tenants):
    """The operator of all tenants, in an outage that has left payouts of both unknown."""
    add_job_type(PAYOUTS)
    for tenant in tenants:
        enqueue(tenant, job_type=PAYOUTS)
        claim = claim_one(job_type=PAYOUTS)
        protocol.begin(claim)
        protocol.park(claim, outcome_code="ambiguous:http_503")
    return add_person("omar", None)


def tab_to(page, control):
    page.wait_for_load_state()
    for _ in range(80):
        if control.evaluate("control => control === document.activeElement"):
            return
        page.keyboard.press("Tab")
    raise AssertionError("Tab does not reach it")


@pytest.mark.parametrize(
    "means",
    [pytest.param("mouse", marks=pytest.mark.long), "keyboard", pytest.param("no script", marks=pytest.mark.long)],
)
def test_one_tenant_is_paused_in_four_clicks_while_the_other_goes_on(new_page, pages, omar, tenants, means):
    north, south = tenants
    page = new_page(java_script_enabled=means != "no script")
    give_session(page, pages, "omar")
    page.goto(f"{pages.url}/")
    cause, fold = page.locator(".causes [data-row]"), page.locator("#pause > details > summary")
    tenant = page.locator(f"#pauses input[type=radio][value='{digest_of_tenant(north).hex()}']")
    button = page.get_by_role("button", name=f"Pause {PAYOUTS}")
    if means == "keyboard":
        tab_to(page, cause)
        page.keyboard.press("Enter")
        tab_to(page, fold)
        page.keyboard.press("Enter")
        tab_to(page, page.get_by_label("All tenants", exact=True))
        while not tenant.is_checked():
            page.keyboard.press("ArrowDown")
        tab_to(page, button)
        page.keyboard.press("Enter")
    else:
        for control in (cause, fold, tenant, button):
            control.click()
    expect(page.locator("[data-applied]")).to_contain_text(f"Paused: {PAYOUTS}, for")
    expect(page.locator("h1")).to_contain_text("503")
    expect(page.locator("#next-step")).to_contain_text("by omar")
    for one in tenants:
        enqueue(one, "next", job_type=PAYOUTS)
    assert [claim.tenant_id for claim in protocol.claim(job_type=PAYOUTS, worker="host/1/aaaa", limit=9)] == [south]
    if means == "mouse":
        for address in (page.url, f"{pages.url}/job-types/", f"{pages.url}/job-types/?type={PAYOUTS}"):
            page.goto(address)
            assert_fits_and_is_readable(page, impacts=ANY)
    if means != "mouse":  # still on the cause's page
        fold.click()
    page.click("#pauses summary")
    page.fill("#pauses details [name=reason]", "The provider is back")
    page.get_by_role("button", name=f"Resume {PAYOUTS}").click()
    expect(page.locator("[data-applied]")).to_contain_text("Resumed")
    assert claim_one(job_type=PAYOUTS).tenant_id == north


def test_the_first_cause_is_on_the_first_screen_whatever_else_is_wrong(page, pages, omar, tenants, superuser):
    for name in ("ledger.post", "sms.notify"):
        add_job_type(name)
        quarantine(tenants[0], name, job_type=name)
    enqueue(tenants[0], "strange", job_type="loyalty.credit")
    pause(omar, None, "sms.notify")
    pause(omar, tenants[0], "ledger.post")
    report()
    pass_minutes(superuser, 4)
    all_tasks_ran()
    pass_seconds(superuser, 240)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET updated_at = now() - interval '15:45', available_at = '2020-01-01'")
    give_session(page, pages, "omar")
    page.goto(f"{pages.url}/")
    expect(page.locator("#status summary")).to_contain_text("last ran 4 min ago")
    for size in ({"width": 1440, "height": 900}, {"width": 390, "height": 844}):
        page.set_viewport_size(size)
        first = page.locator(".causes tbody tr").first
        expect(first).to_contain_text(PAYOUTS)
        expect(first).to_be_in_viewport(ratio=1)
    expect(page.get_by_text("sms.notify is paused")).to_be_hidden()
    page.locator("#status summary").press("Enter")
    expect(page.get_by_text("sms.notify is paused")).to_be_visible()
    assert_fits_and_is_readable(page, impacts=ANY)
