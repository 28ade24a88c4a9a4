"""Filters and actions replace the page without a reload, and lose nothing that a reload would give."""

import re

import pytest
from playwright.sync_api import expect

from tests.browser.sign_in import give_session
from tests.factories.people import add_person
from tests.fixtures.processes import wait_until

HOLD = re.compile("/hold/")


@pytest.fixture
def page(new_page, unknown, pages):
    """The page of a job type. `stayed` is lost by any reload."""
    page = new_page()
    add_person("omar", None)
    give_session(page, pages, "omar")
    page.goto(f"{pages.url}/job-types/?type=test.job")
    page.evaluate("window.stayed = true")
    return page


def fill_hold(page):
    entry = page.locator("#pauses")
    entry.get_by_label("All tenants", exact=True).check()
    entry.locator("[name=reason]").fill("The provider is down.")
    return entry.locator("button[type=submit]")


def test_an_action_shows_its_answer_in_place_and_focuses_it(page, pages):
    fill_hold(page).click()
    expect(page.locator("[data-applied]")).to_be_focused()
    assert page.evaluate("window.stayed")
    assert page.url == f"{pages.url}/job-types/?type=test.job"


def test_a_second_click_sends_nothing_while_the_first_waits(page):
    held = []
    page.route(HOLD, lambda route: held.append(route))
    button = fill_hold(page)
    button.click()
    button.click()
    wait_until(lambda: page.evaluate("true") and held, what="the form was sent")
    held[0].continue_()
    expect(page.locator("[data-applied]")).to_be_visible()
    assert len(held) == 1


@pytest.mark.parametrize("fault", ["no connection", "error of a proxy"])
def test_an_action_without_an_answer_says_so_and_can_be_sent_again(page, complaints, fault):
    def fail(route):
        return route.abort() if fault == "no connection" else route.fulfill(status=502, body="<h1>Bad gateway</h1>")

    page.route(HOLD, fail, times=1)
    button = fill_hold(page)
    button.click()
    expect(page.locator("#not-sent")).to_be_focused()
    expect(page.locator("#not-sent")).to_contain_text("may or may not")
    complaints.expect("Failed to (load resource|fetch)")
    button.click()
    expect(page.locator("[data-applied]")).to_be_visible()
    expect(page.locator("#not-sent")).to_be_hidden()


def test_an_action_after_the_session_has_ended_leads_to_the_sign_in_page(page, pages, complaints):
    button = fill_hold(page)
    page.context.clear_cookies(name=re.compile("session"))
    button.click()
    page.wait_for_url(f"{pages.url}/sign-in/?next=/job-types/%3Ftype%3Dtest.job")
    complaints.expect("status of 401")


def test_a_sort_link_keeps_the_focus_and_the_back_button_undoes_it(page, pages):
    page.goto(f"{pages.url}/data/")
    page.evaluate("window.stayed = true")
    page.locator("#sort-title").press("Enter")
    expect(page.locator("th[aria-sort=ascending] #sort-title")).to_be_focused()
    assert (page.url, page.evaluate("window.stayed")) == (f"{pages.url}/data/?sort=title", True)
    page.evaluate("history.back()")
    expect(page.locator("th[aria-sort]")).to_have_count(0)
    expect(page).to_have_url(f"{pages.url}/data/")
