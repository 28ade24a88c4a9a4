"""An item's page in a browser: its button is on the first screen, it is short, and its timeline unfolds by keyboard."""

import pytest
from playwright.sync_api import expect

from fencewatch.workitems import protocol
from tests.browser.sign_in import give_session
from tests.factories.late_outcomes import begin_again, deny, frozen, happen_twice, let_run_again, thaw
from tests.factories.pauses import pause
from tests.factories.people import add_person
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser

SCREENS = ({"width": 1440, "height": 900}, {"width": 390, "height": 844})
MAX_WORDS = 250


def assert_button_on_first_screen(page, label):
    for screen in SCREENS:
        page.set_viewport_size(screen)
        button = page.locator("#next-step .next-action strong")
        expect(button).to_have_text(label)
        expect(button).to_be_in_viewport(ratio=1)
        assert page.evaluate("scrollY") == 0


def words_on(page):
    """All that is not folded away, with the menu."""
    page.set_viewport_size(SCREENS[0])
    return len(page.locator("body").inner_text().split())


def test_an_unknown_item_with_two_claims_is_short_and_unfolds_by_keyboard(page, pages, unknown):
    give_session(page, pages, "noor")
    page.goto(f"{pages.url}/work/{unknown.full}/")
    assert_button_on_first_screen(page, "Reconcile")
    assert 60 < words_on(page) <= MAX_WORDS
    assert "fence" not in page.locator("main").inner_text().lower().replace("fencewatch", "").replace(
        "lease, fence", ""
    )
    first = page.locator(".timeline .claim").last
    expect(first.get_by_role("link", name="host/1/aaaa")).to_be_hidden()
    first.locator("summary").press("Enter")
    page.keyboard.press("Tab")
    expect(first.get_by_role("link", name="host/1/aaaa")).to_be_focused()
    page.locator("#details > summary").press("Enter")
    expect(page.locator("#details .full-digest").first).to_be_visible()
    assert_fits_and_is_readable(page, impacts=ANY)


def test_the_button_is_on_the_first_screen_however_much_is_known(page, pages, tenants, superuser):
    ada, ben = (add_person(name, tenants[0]) for name in ("ada", "ben"))
    twice = happen_twice(ada, ben, tenants[0], superuser, "twice")
    late = frozen(tenants[0], superuser, "late")
    let_run_again(ada, ben, late)
    begin_again()
    superuser.execute("UPDATE work_item SET lease_expires_at = now() - interval '1 s' WHERE state = 'claimed'")
    protocol.sweep()
    thaw(late, "park", "timeout")
    deny(ada, late)
    pause(ada, tenants[0])
    give_session(page, pages, "ada")
    for claim, label in ((twice, "Close"), (late, "Run again")):
        page.goto(f"{pages.url}/work/{claim.op_digest.hex()}/")
        assert_button_on_first_screen(page, label)
    expect(page.locator("#obstacles li")).to_contain_text(["paused until", "may still be alive"])
    expect(page.locator("#obstacles li").first).to_be_in_viewport()
    assert words_on(page) <= MAX_WORDS
    expect(page.locator("#known")).to_contain_text("reported late that it may have acted. The answer is newer.")
