"""The trends page in a browser: drawing, and selecting a period by mouse, by keyboard and without script."""

import datetime
import itertools
import json
import re
from collections.abc import Callable
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.browser.sign_in import Enter, Shown, give_session
from tests.factories.items import guard_off
from tests.factories.rollups import MINUTE, add_marker, add_minute, add_sampled
from tests.fixtures.processes import Pages
from tests.fixtures.readability import ANY, assert_fits_and_is_readable

pytestmark = pytest.mark.browser

STEP = 15 * MINUTE
BOX = """element => {
    const box = element.getBoundingClientRect().toJSON();
    return {...box, pole: element.matches('.leftward') ? box.right : box.left};
}"""
PICTURE = "async canvas => (await document.fonts.ready, await new Promise(requestAnimationFrame), canvas.toDataURL())"


@pytest.fixture(autouse=True)
def _recorded(superuser: Any, tenants: tuple[str, str], unknown: Shown) -> None:
    (now,) = superuser.execute("SELECT now()").fetchone()
    add_sampled(superuser, now - datetime.timedelta(days=2), now + 5 * MINUTE)
    add_minute(superuser, now - 20 * MINUTE, tenants[0], stalled=7, claims=10, takeovers=1, unknown_age=1200)
    add_marker(superuser, "release", now - 30 * MINUTE, label="4.2.0-" + "x" * 50)


def period_of(link: Locator) -> tuple[datetime.datetime, datetime.datetime]:
    query = parse_qs(urlsplit(link.get_attribute("href") or "").query)
    return datetime.datetime.fromisoformat(query["since"][0]), datetime.datetime.fromisoformat(query["until"][0])


def test_dragging_selects_a_period_in_every_chart(page: Page, enter: Enter, pages: Pages) -> None:
    enter(page)
    page.goto(f"{pages.url}/trends/?period=week")
    page.click("#period-day")
    expect(page.locator("#period-day")).to_have_attribute("aria-current", "true")
    expect(page.locator("canvas")).to_have_count(7)
    expect(page.locator("#stalled .u-select")).to_have_css("box-shadow", "none")  # which would be a dot
    link = page.locator("#takeover_rate").get_by_role("link", name="Taken over")
    start, _ = period_of(link)
    box = page.locator("#stalled .u-over").bounding_box()
    assert box is not None
    page.mouse.move(box["x"] + box["width"] * 47.5 / 96, box["y"] + 20)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] * 24.5 / 96, box["y"] + 20)
    page.mouse.up()
    assert period_of(link) == (start + 24 * STEP, start + 48 * STEP)
    expect(page.locator("#wait [data-when]")).to_have_text(f"from {start + 24 * STEP:%d %b %H:%M} UTC")
    expect(page.locator("#stalled [data-when]")).to_contain_text("peak from")


def test_each_label_stands_at_its_own_line(page: Page, enter: Enter, pages: Pages, superuser: Any) -> None:
    (now,) = superuser.execute("SELECT now()").fetchone()
    add_marker(superuser, "hold", now - 20 * MINUTE, until=now + STEP, job_type="test.job")
    add_marker(superuser, "hold", now - 900 * MINUTE, until=now - 800 * MINUTE, job_type="other.job")
    add_marker(superuser, "failover", now - 880 * MINUTE)
    enter(page)
    for width in (1440, 390):
        page.set_viewport_size({"width": width, "height": 900})
        page.goto(f"{pages.url}/trends/")
        flags = page.locator("#stalled .flag")
        expect(flags).to_have_text([re.compile(f"^{word}") for word in ("Pause", "Failover", "Release", "Pause")])
        axis = json.loads(page.locator("#charts").get_attribute("data-axis") or "")
        plot, boxes = page.locator("#stalled .u-over").evaluate(BOX), [one.evaluate(BOX) for one in flags.all()]
        for marker, box in zip(axis["markers"], boxes, strict=True):
            line = plot["left"] + plot["width"] * (marker["at"] - axis["since"]) / (axis["step"] * axis["steps"])
            assert box["pole"] == pytest.approx(line, abs=2)
        for one, other in itertools.permutations(boxes, 2):
            assert one["top"] < other["top"] or not one["left"] < other["pole"] < one["right"]
            assert one["top"] != other["top"] or one["right"] < other["left"] or other["right"] < one["left"]


def test_the_keyboard_leads_from_a_chart_to_its_items(page: Page, enter: Enter, unknown: Shown, superuser: Any) -> None:
    superuser.execute("ALTER TABLE work_event DISABLE TRIGGER append_only")
    superuser.execute("UPDATE work_event SET at = at - interval '2 min'")  # a chart may end before the current minute
    superuser.execute("ALTER TABLE work_event ENABLE ALWAYS TRIGGER append_only")
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET enqueued_at = enqueued_at - interval '2 min', claimed_at = claimed_at - interval '2 min'"
        )
    enter(page)
    page.keyboard.press("g")
    page.keyboard.press("c")
    expect(page.locator("canvas")).to_have_count(7)
    chart, link = page.get_by_role("slider", name="Takeover rate"), page.locator("#takeover_rate a").first
    _, end = period_of(link)
    for key in ("End", "Shift+ArrowLeft", "Shift+ArrowLeft"):
        chart.press(key)
    assert period_of(link) == (end - 3 * STEP, end)
    expect(chart).to_have_attribute("aria-valuetext", re.compile(f"^{end - 3 * STEP:%d %b %H:%M}–.*selected"))
    chart.press("Enter")
    expect(page.locator("[data-row]")).to_have_text([unknown.short])


def test_the_charts_follow_the_theme_and_the_window(page: Page, enter: Enter, pages: Pages) -> None:
    enter(page)
    page.goto(f"{pages.url}/trends/")
    canvas = page.locator("#stalled canvas")
    page.click("#theme")
    light = canvas.evaluate(PICTURE)
    page.click("#theme")
    assert canvas.evaluate(PICTURE) != light
    page.click("#theme")
    assert_fits_and_is_readable(page, impacts=ANY)
    expect(canvas).to_have_attribute("width", str(page.locator("#stalled .plot").evaluate("plot => plot.clientWidth")))
    page.click("#as-table")
    expect(page.locator("tbody tr")).to_have_count(96)
    expect(page.locator("#find")).to_have_value("")
    assert_fits_and_is_readable(page, impacts=ANY)


def test_a_narrowed_chart_fits_before_it_is_redrawn(page: Page, enter: Enter, pages: Pages) -> None:
    page.set_viewport_size({"width": 1440, "height": 900})
    enter(page)
    page.goto(f"{pages.url}/trends/")
    expect(page.locator("#stalled .flag")).to_be_visible()
    narrow = "chart => (chart.style.width = '350px', chart.scrollWidth - chart.clientWidth)"
    assert page.locator("#stalled").evaluate(narrow) == 0


def test_without_script_the_table_leads_to_the_items(new_page: Callable[..., Page], pages: Pages) -> None:
    page = new_page(java_script_enabled=False)
    give_session(page, pages, "noor")
    page.goto(f"{pages.url}/trends/")
    expect(page.get_by_role("img", name="Stalled: first 0, highest 7")).to_be_visible()
    page.get_by_role("link", name="The table").click()
    page.get_by_role("link", name="10 %").click()
    expect(page).to_have_url(re.compile(r"/work/\?since=.*&until=.*&event=takeover$"))
    expect(page.locator("[role=alert]:visible")).to_have_count(0)
