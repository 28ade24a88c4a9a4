"""A producer replaces the payloads of a group in the editor: by mouse, by keyboard, and without script."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.states import Target
from tests.browser.sign_in import give_session
from tests.factories.invalid_payloads import refuse, run_checks
from tests.factories.jobs import define_and_sync
from tests.factories.people import add_person
from tests.fixtures.chromium import Complaints
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser

FIRST = 770_001  # the amount of the first payload, which it holds as text
EDITOR = "#payload-replace"
IS_UNCOVERED = """field => {
    const box = field.getBoundingClientRect();
    return [box.top + 3, box.bottom - 3].every(y => document.elementFromPoint(box.left + 20, y) === field);
}"""
STORED = "JSON.stringify([{...sessionStorage}, {...localStorage}, history.state, document.cookie, location.href])"


def open_group(page: Page, pages: Pages, tenant: str, *, count: int) -> None:
    with registry.isolated():
        job = define_and_sync(Target.D)
    refuse(job, tenant, *({"version": 1, "amount": str(FIRST + number)} for number in range(count)))
    run_checks(job)
    add_person("pia", tenant, role="approver")
    give_session(page, pages, "pia")
    page.goto(f"{pages.url}/inbox/")
    page.click("a.group")
    page.wait_for_url("**/inbox/items/**")


def new_amounts(superuser: Any) -> list[Any]:
    sql = "SELECT p.body FROM payload p JOIN work_item w USING (tenant_id, payload_ref) WHERE w.state = 'queued'"
    return sorted(json.loads(bytes(body))["amount"] for (body,) in superuser.execute(sql))


def tab_to(page: Page, selector: str) -> None:
    for _ in range(40):
        if page.evaluate("selector => document.activeElement.matches(selector)", selector):
            return
        page.keyboard.press("Tab")
    pytest.fail(f"Tab does not reach {selector}")


@pytest.mark.parametrize(
    ("has_mouse", "width", "height"), [(True, 1440, 900), pytest.param(False, 390, 844, marks=pytest.mark.long)]
)
def test_ten_payloads_are_replaced_in_at_most_three_clicks_each(
    has_mouse: bool, width: int, height: int, new_page: Callable[..., Page], pages: Pages, tenants: Any, superuser: Any
) -> None:
    page, clicks = new_page(viewport={"width": width, "height": height}), []
    # The browser counts. It also reports a click if a key presses a button.
    page.expose_function("countClick", lambda: clicks.append(1))
    page.add_init_script("addEventListener('click', () => countClick(), true)")
    open_group(page, pages, tenants[0], count=10)
    clicks.clear()

    def press(selector: str) -> None:
        if has_mouse:
            page.click(selector)
        else:
            tab_to(page, selector)
            page.keyboard.press("Enter")

    press("#act .primary")
    spent = []
    for amount in range(FIRST, FIRST + 10):
        expect(page.locator(EDITOR)).to_have_value(f'{{\n  "version": 1,\n  "amount": "{amount}"\n}}')
        page.wait_for_load_state()
        expect(page.locator(EDITOR)).to_be_focused()
        assert page.locator(EDITOR).evaluate(IS_UNCOVERED)
        expect(page.locator("#verdict")).to_have_text("/amount must be an integer")
        if has_mouse:
            page.click(EDITOR)
        for key in ("Control+End", "ArrowLeft", "ArrowLeft", *["Backspace"] * 8):
            page.keyboard.press(key)
        page.keyboard.type(str(amount))
        expect(page.locator(".payload-changes tbody tr > *")).to_have_text(["/amount", f'"{amount}"', str(amount)])
        assert str(amount) not in page.evaluate(STORED)
        if amount == FIRST + 1:
            assert_fits_and_is_readable(page, impacts=ANY)
            page.set_viewport_size({"width": width, "height": height})
        press("#send")
        expect(page.locator(".payload-changes")).to_have_count(0)
        spent.append(len(clicks) - sum(spent))
    expect(page.locator("#group")).to_contain_text("No items left")
    assert spent == ([3] + [2] * 9 if has_mouse else [2] + [1] * 9)
    assert new_amounts(superuser) == list(range(FIRST, FIRST + 10))
    entries = superuser.execute("SELECT verb FROM audit_entry WHERE verb IN ('reveal', 'replace') ORDER BY entry_id")
    assert [verb for (verb,) in entries] == ["reveal", "replace"] * 10
    page.wait_for_load_state()
    with page.expect_event("load"):  # going back loads the page anew
        page.go_back()
    expect(page.locator("#group")).to_be_visible()
    assert str(FIRST + 9) not in page.content()
    assert str(FIRST) not in pages.log.read_text()


def test_errors_show_at_the_editor_and_the_text_stays(
    page: Page, pages: Pages, tenants: tuple[str, str], superuser: Any, complaints: Complaints
) -> None:
    complaints.expect("the server responded with a status of 422")
    open_group(page, pages, tenants[0], count=2)
    page.click("#act .primary")
    expect(page.locator(EDITOR)).to_be_focused()
    page.wait_for_load_state()
    page.fill(EDITOR, '{"version": 1,\n "amount" 5}')
    expect(page.locator("#verdict")).to_contain_text("line 2, column 11")
    assert_fits_and_is_readable(page, impacts=ANY)
    page.click("text=Go to the error")
    page.keyboard.type(":")
    expect(page.locator("#verdict")).to_contain_text("Valid")
    page.fill("#operation-replace", "op-2")
    page.keyboard.press("Control+Enter")
    expect(page.locator("#fault")).to_contain_text("already in use")
    expect(page.locator("#operation-replace")).to_be_focused()
    expect(page.locator(EDITOR)).to_have_value('{"version": 1,\n "amount" :5}')
    page.fill("#operation-replace", "op-1b")
    page.click("#send")
    expect(page.locator("#to-come")).to_have_text("the last one")
    assert new_amounts(superuser) == [5]
    # What the back button could restore holds no payload.
    assert str(FIRST + 1) in page.content()
    page.evaluate("dispatchEvent(new PageTransitionEvent('pagehide', {persisted: true}))")
    assert str(FIRST + 1) not in page.content()


def test_without_script_the_difference_is_a_step_of_its_own(
    new_page: Callable[..., Page], pages: Pages, tenants: tuple[str, str], superuser: Any
) -> None:
    page = new_page(java_script_enabled=False)
    open_group(page, pages, tenants[0], count=2)
    page.click("#act .primary")
    for amount in (5, 6):
        expect(page.locator("#send")).to_be_hidden()
        page.fill(EDITOR, f'{{"version": 1, "amount": {amount}}}')
        page.click(".editor-go button:text-is('Show the difference')")
        expect(page.locator(".payload-changes ins")).to_have_text(str(amount))
        assert amount not in new_amounts(superuser)
        page.click("#send")
    expect(page.locator("#group")).to_contain_text("No items left")
    assert new_amounts(superuser) == [5, 6]


def test_skipping_an_edited_payload_asks_first(page: Page, pages: Pages, tenants: tuple[str, str]) -> None:
    open_group(page, pages, tenants[0], count=2)
    page.click("#act .primary")
    expect(page.locator(EDITOR)).to_be_focused()
    page.wait_for_load_state()
    page.fill(EDITOR, edited := '{"version": 1, "amount": 42}')
    page.once("dialog", lambda dialog: dialog.dismiss())
    page.click("button[value=skip]")
    expect(page.locator("#verdict")).to_contain_text("Valid")
    expect(page.locator(EDITOR)).to_have_value(edited)
    page.once("dialog", lambda dialog: dialog.accept())
    page.click("button[value=skip]")
    expect(page.locator(EDITOR)).to_contain_text(str(FIRST + 1))
