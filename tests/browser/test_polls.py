"""An open page polls less often while the server is busy or the user is idle, and shows the age of its data."""

from collections.abc import Callable

import pytest
from playwright.sync_api import Page, Route, expect

from tests.browser.sign_in import POLL_MS, Enter
from tests.fixtures.chromium import Complaints
from tests.fixtures.processes import wait_until

# Counts requests as the page makes them. The clock of these pages moves only when a test says so.
COUNTS = """() => {
  window.polls = window.ended = 0;
  document.addEventListener("htmx:before:request", () => polls++);
  document.addEventListener("htmx:finally:request", () => ended++);
}"""


class Server:
    """Holds each poll back until the test answers it."""

    def __init__(self, page: Page) -> None:
        self.page, self.held = page, list[Route]()
        page.route("**/", lambda route: self.held.append(route))

    def seconds_until_poll(self, maximum: int = 60) -> int | None:
        before = self.page.evaluate("polls")
        for passed in range(5, maximum + 1, 5):
            self.page.clock.run_for(POLL_MS)
            if self.page.evaluate("polls") > before:
                return passed
        return None

    def answer(self, status: int = 304, *, after: int = 0) -> None:
        wait_until(lambda: self.page.evaluate("polls > ended") and self.held, what="the page asks")
        self.page.clock.run_for(after)
        headers = (
            {
                "Fencewatch-As-Of": "2030-01-02T03:04:05+00:00",
                "Fencewatch-Time": "2030-01-02 03:04:05.000 UTC",
                "Fencewatch-Age": "0.4",
            }
            if status == 304
            else {}
        )
        self.held.pop().fulfill(status=status, headers=headers)
        wait_until(lambda: self.page.evaluate("polls == ended"), what="the page has its answer")


@pytest.fixture
def server(new_page: Callable[..., Page], enter: Enter) -> Server:
    page = new_page()
    page.clock.install(time=0)
    page.clock.pause_at(3600)
    enter(page)
    page.evaluate(COUNTS)
    return Server(page)


def test_a_page_asks_less_often_while_the_server_is_slow_or_refuses(server: Server, complaints: Complaints) -> None:
    live = server.page.locator("#live")
    assert server.seconds_until_poll() == 5
    server.answer(after=1_000)
    expect(live).to_have_text("Every 20 s")
    assert server.seconds_until_poll() == 20
    server.answer(after=4_000)  # after 5 seconds in all, and no second poll begins meanwhile
    expect(live).to_have_text("Every 30 s")
    server.seconds_until_poll()
    server.answer()
    expect(live).to_have_text("Live")
    complaints.expect("503")
    rests = []
    for _ in range(4):
        rests.append(server.seconds_until_poll())
        server.answer(503)
    assert rests == [5, 5, 10, 15]
    expect(live).to_have_text("No answer for 35 s")


def test_a_page_rests_while_it_is_hidden_or_nobody_is_there_and_says_its_age(server: Server) -> None:
    page = server.page
    page.evaluate("void Object.defineProperty(document, 'hidden', {value: true, configurable: true})")
    page.clock.run_for(6 * 60_000)
    assert page.evaluate("polls") == 0
    expect(page.locator("[data-age]")).to_have_text("6 min")
    page.evaluate("delete document.hidden")
    assert server.seconds_until_poll() == 5
    server.answer()
    expect(page.locator("[data-as-of]")).to_have_text("as of 03:04:05 UTC, 0 s old")
    expect(page.locator("#live")).to_have_text("Every 30 s")
    assert server.seconds_until_poll() == 30
    server.answer()
    page.mouse.move(10, 10)
    server.answer()  # it asks at once
    expect(page.locator("#live")).to_have_text("Live")
    assert server.seconds_until_poll() == 5
    server.answer()
