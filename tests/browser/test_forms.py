"""Forms that were refused, reloaded or refreshed keep what a person has typed or ticked, and tick nothing by themselves."""

from collections.abc import Callable
from typing import Any

import pytest
from django.contrib.auth import get_user_model
from django.contrib.sessions.models import Session
from playwright.sync_api import Page, expect

from tests.browser.sign_in import POLL_MS, give_session, sign_in
from tests.factories.batches import run
from tests.factories.items import add_job_type, guard_off, quarantine, row
from tests.factories.people import PASSWORD, add_person, digest_of
from tests.factories.second_person import request_verb
from tests.fixtures.chromium import Complaints
from tests.fixtures.processes import Pages

pytestmark = pytest.mark.browser

TICKED = ".group-members input:checked"
GROUP = "/inbox/items/?type=test.job&because=schema_invalid&fault=%2Famount+type"


@pytest.fixture
def eight(tenants: tuple[str, str]) -> list[str]:
    """Make eight items with the same fault, and sign in a person who may decide about them. Returns their digests."""
    add_job_type()
    for number in range(8):
        quarantine(tenants[0], f"group-{number}", path="/amount")
    add_person("pia", tenants[0], role="approver")
    return [digest_of(tenants[0], f"group-{number}") for number in range(8)]


def box(digest: str) -> str:
    return f"input[type=checkbox][value^='{digest}']"


def states(tenant: str) -> list[str]:
    return [row(tenant, f"group-{number}")["state"] for number in range(8)]


@pytest.mark.parametrize("scripted", [True, False])
def test_one_of_eight_is_rejected_after_a_refusal_and_no_other(
    new_page: Callable[..., Page],
    pages: Pages,
    eight: list[str],
    tenants: tuple[str, str],
    complaints: Complaints,
    superuser: Any,
    scripted: bool,
) -> None:
    page = new_page(java_script_enabled=scripted)
    give_session(page, pages, "pia")
    page.goto(pages.url + GROUP)
    expect(page.locator(TICKED)).to_have_count(0)
    page.check(box(eight[2]))
    page.click("button.destructive:has-text('Reject')")
    expect(page.locator("h1")).to_have_text("Reject: 1 item")
    complaints.expect("422")
    page.fill("#why-start", " ")  # the browser takes it for a reason
    page.click(".go button")
    expect(page.locator("#fault")).to_contain_text("Enter a reason")
    expect(page.locator("#why-start")).to_be_focused()
    assert page.locator("#why-start").get_attribute("aria-describedby") == "fault"
    page.fill("#why-start", "sent by mistake")
    page.click(".go button")
    expect(page.locator("[data-applied]")).to_have_text("Started.")
    run(1, superuser=superuser)
    assert states(tenants[0]) == ["quarantined"] * 2 + ["failed_terminal"] + ["quarantined"] * 5


def test_without_a_selection_a_decision_is_about_the_whole_group_and_says_so(
    page: Page, pages: Pages, eight: list[str], tenants: tuple[str, str]
) -> None:
    give_session(page, pages, "pia")
    page.goto(pages.url + GROUP)
    expect(page.locator("[data-ticked]")).to_have_text("None selected: the decision is about all of them")
    page.click("button.destructive:has-text('Reject')")
    expect(page.locator("h1")).to_have_text("Reject: 8 items")
    assert states(tenants[0]) == ["quarantined"] * 8


def test_a_tick_belongs_to_its_item_over_reload_back_and_a_sign_in(
    page: Page, pages: Pages, eight: list[str], tenants: tuple[str, str], complaints: Complaints, superuser: Any
) -> None:
    give_session(page, pages, "pia")
    page.goto(pages.url + GROUP)
    page.keyboard.press("j")
    page.keyboard.press("j")
    page.keyboard.press("x")
    page.check(box(eight[3]))
    with guard_off(superuser):  # one before them is gone, and one of them is not what it was
        superuser.execute("UPDATE work_item SET state = 'succeeded' WHERE operation_id = 'group-0'")
        superuser.execute("UPDATE work_item SET fence = fence + 1 WHERE operation_id = 'group-3'")
    page.reload()
    expect(page.locator(".group-members tbody tr")).to_have_count(7)
    expect(page.locator(TICKED)).to_have_count(1)
    expect(page.locator(box(eight[1]))).to_be_checked()
    page.click(".group-members a.digest >> nth=4")
    page.wait_for_selector("#item")
    page.go_back()
    expect(page.locator(TICKED)).to_have_count(1)
    expect(page.locator(box(eight[1]))).to_be_checked()
    Session.objects.all().delete()
    complaints.expect("status of 401")
    page.click("button.destructive:has-text('Reject')")
    page.wait_for_url("**/sign-in/**")
    page.fill("input[name=username]", "pia")
    page.fill("input[name=password]", PASSWORD)
    page.click("button:has-text('Sign in')")
    page.wait_for_url("**/inbox/items/?type=**")
    expect(page.locator(box(eight[1]))).to_be_checked()
    expect(page.locator(TICKED)).to_have_count(1)
    page.goto(f"{pages.url}/inbox/items/?type=test.job&because=schema_invalid&fault=%2Fother+type")
    assert states(tenants[0])[1] == "quarantined"


def test_a_reason_that_is_being_typed_outlives_a_redrawn_list_and_stays_with_its_request(
    new_page: Callable[..., Page], pages: Pages, eight: list[str], tenants: tuple[str, str], superuser: Any
) -> None:
    page = new_page()
    superuser.execute("UPDATE job_type SET second_person = '[\"reject\"]'")
    add_person("paul", tenants[0], role="approver")
    pia = get_user_model().objects.get(username="pia")
    for number in (0, 1, 2):
        request_verb(pia, "reject", tenants[0], f"group-{number}")
    page.clock.install()
    sign_in(page, pages, "paul")
    page.goto(f"{pages.url}/requests/")
    first, second = page.locator(".request").nth(0), page.locator(".request").nth(1)
    first.locator("summary:has-text('Agree')").click()
    first.locator("[id^=why-agree]").fill("half a sen")
    token = first.locator("form[action$='/agree/'] [name=token]").input_value()
    superuser.execute("DELETE FROM second_person_request WHERE encode(op_digest, 'hex') = %s", [eight[2]])
    page.clock.run_for(POLL_MS)
    expect(page.locator(".request")).to_have_count(2)
    expect(first.locator("[id^=why-agree]")).to_have_value("half a sen")
    assert first.locator("form[action$='/agree/'] [name=token]").input_value() == token
    page.reload()
    expect(first.locator("[id^=why-agree]")).to_have_value("half a sen")
    expect(second.locator("[id^=why-agree]")).to_have_value("")


def test_nobody_finds_what_another_person_typed_in_the_same_tab(
    page: Page, pages: Pages, eight: list[str], tenants: tuple[str, str]
) -> None:
    add_person("paul", tenants[0], role="approver")
    give_session(page, pages, "pia")
    page.goto(pages.url + GROUP)
    page.check(box(eight[1]))
    Session.objects.all().delete()
    sign_in(page, pages, "paul")
    assert page.evaluate("sessionStorage.length") == 0
    page.goto(pages.url + GROUP)
    expect(page.locator(TICKED)).to_have_count(0)


def test_a_refused_hold_keeps_its_hours_and_never_offers_to_end_somebody_elses(
    page: Page, pages: Pages, eight: list[str], complaints: Complaints, superuser: Any
) -> None:
    complaints.expect("422|409")
    add_person("eva", None)
    give_session(page, pages, "eva")
    page.goto(f"{pages.url}/job-types/?type=test.job")
    card = page.locator("#pauses")
    reason, hours = card.locator("input[name=reason]"), card.locator("select")
    card.get_by_label("All tenants", exact=True).check()
    hours.select_option("24")
    reason.fill(" ")
    reason.press("Enter")
    expect(page.locator("#fault")).to_contain_text("Enter a reason")
    expect(reason).to_be_focused()
    expect(hours).to_have_value("24")
    reason.fill("the target is down")
    superuser.execute("UPDATE job_type SET held_until = clock_timestamp() + interval '1 hour', held_reason = 'other'")
    reason.press("Enter")
    expect(page.locator(".answer")).to_contain_text("Pause of test.job: nothing was done")
    expect(page.locator(".typed")).to_contain_text("the target is down")
    expect(page.locator("#pauses details[open]")).to_have_count(0)


def test_a_search_without_a_result_goes_back_into_the_box_and_into_no_page(
    page: Page, pages: Pages, eight: list[str]
) -> None:
    sign_in(page, pages, "pia")
    page.fill("#find", "payout-of-nobody")
    with page.expect_response("**/work/find/") as answer:
        page.press("#find", "Enter")
    assert "payout-of-nobody" not in answer.value.text()
    expect(page.locator("#find")).to_have_value("payout-of-nobody")
    expect(page.locator("#find")).to_be_focused()
    page.goto(f"{pages.url}/work/")
    expect(page.locator("#find")).to_have_value("")


def test_a_selected_item_that_leaves_the_list_stays_selected(
    new_page: Callable[..., Page], pages: Pages, eight: list[str], superuser: Any
) -> None:
    """Without it nothing would be selected, and that means the whole list."""
    page = new_page()
    page.clock.install()
    give_session(page, pages, "pia")
    page.goto(f"{pages.url}/work/?state=quarantined")
    page.check(box(eight[2]))
    expect(page.locator("[data-ticked]")).to_have_text("1 selected")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET state = 'succeeded' WHERE operation_id = 'group-2'")
    page.clock.run_for(2 * POLL_MS)
    expect(page.locator("[data-ticked]")).to_have_text("1 selected, 1 no longer in this list")
    page.select_option("#many-verb", "reject")
    page.click("#many button")
    expect(page.locator("h1")).to_have_text("Reject: 1 item")
