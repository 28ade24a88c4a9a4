"""A cause's page: its title, its one next step, its chart, its splits, its first items and what users have done."""

import datetime
import re

import pytest
from django.utils import timezone

from fencewatch.dashboard.pages.overview.cause_chart import chart_of
from fencewatch.workitems import protocol
from fencewatch.workitems.queries.overview import cause_details
from fencewatch.workitems.queries.trends.trends import NEW_CAUSE, OLD_CAUSE, Point
from tests.factories.actions import WHY, act_on, reconcile_with
from tests.factories.cause_pages import part, split_of, step_of, words
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue, guard_off, quarantine
from tests.factories.page_forms import start_batch, text
from tests.factories.pauses import pause
from tests.factories.people import add_person, signed_in
from tests.factories.rollups import MINUTE, add_sampled
from tests.factories.second_person import request_verb

UNKNOWN, STALLED = f"/causes/?state=unknown&type={JOB_TYPE}", f"/causes/?stalled=yes&type={JOB_TYPE}"
POLL = {"HX-Request": "true"}
RECONCILE = "Reconcile and run again"


@pytest.fixture
def omar(tenants):
    add_job_type(settle_seconds=0)
    return add_person("omar", None)


def begun(tenant, operation, worker="host/1/aaaa"):
    enqueue(tenant, operation)
    claim = claim_one(worker)
    protocol.begin(claim)
    return claim


def parked(tenant, operation, worker="host/1/aaaa", code="ambiguous:ReadTimeout"):
    claim = begun(tenant, operation, worker)
    protocol.park(claim, outcome_code=code)
    return claim


def expire(superuser):
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET lease_expires_at = now() - interval '9 min' WHERE state = 'claimed'")


def overview_button(browser):
    """The class and the label of the overview's only button."""
    (cell,) = re.findall(r'<td class="c-action".*?</td>', browser.get("/").text)
    return re.search(r'<(?:button type="submit"|a) class="([^"]*)"[^>]*>([^<]*)<', cell).groups()


def test_each_cause_has_the_title_that_was_clicked(omar, tenants, superuser):
    parked(tenants[0], "a")
    parked(tenants[0], "b", code="cannot_tell")
    quarantine(tenants[0], "c")
    begun(tenants[0], "d")
    expire(superuser)
    browser = signed_in(omar)
    links = re.findall(r'href="(/causes/[^"]*)" data-row>(.*?)</a>', browser.get("/").text)
    assert len(links) == 3
    for address, title in links:
        page = browser.get(words(address)).text
        assert re.search(r"<h1[^>]*>(.*?)</h1>", page)[1] == title
        assert words(re.search(r"<title>(.*?)</title>", page)[1]) == f"{words(title)} · {JOB_TYPE} · Fencewatch"


def test_the_step_is_that_of_the_oldest_item_that_needs_a_person(omar, tenants):
    first, second = parked(tenants[0], "a"), parked(tenants[0], "b")
    browser = signed_in(omar)
    assert step_of(browser.get(UNKNOWN).text) == ("reconcile", [RECONCILE])
    assert "for all 2 items" in text(browser.get(UNKNOWN))
    assert overview_button(browser) == ("primary", RECONCILE)

    reconcile_with(omar, first, "cannot_tell")
    page = browser.get(UNKNOWN).text
    assert step_of(page) == ("verdict", ["Record verdict"])
    assert "for 1 of the 2 items" in words(page)
    assert re.findall(r'data-step="(\w+)"', part(page, "first-items")) == ["verdict", "reconcile"]
    assert RECONCILE in page.partition('id="other-actions"')[2]
    assert overview_button(browser) == ("button bare", "Record verdict")

    act_on(omar, "reconcile", first)
    assert step_of(browser.get(UNKNOWN).text) == ("reconcile", [RECONCILE])
    act_on(omar, "reconcile", second)
    assert step_of(browser.get(UNKNOWN).text) == ("lookup", [])
    assert overview_button(browser) == ("bare", RECONCILE)


def test_a_user_who_may_not_act_sees_the_step_without_a_button(omar, tenants):
    parked(tenants[0], "a")
    page = signed_in(add_person("vera", tenants[0], role="viewer")).get(UNKNOWN).text
    assert step_of(page) == ("reconcile", [])
    assert "You cannot take this step" in page


def test_a_pause_of_its_own_tenants_stands_beside_the_step(omar, tenants):
    parked(tenants[0], "a")
    browser = signed_in(omar)
    pause(omar, tenants[1])
    assert "paused" not in part(browser.get(UNKNOWN).text, "next-step")
    pause(omar, tenants[0])
    assert "North is paused until" in words(part(browser.get(UNKNOWN).text, "next-step"))
    pause(omar, None)
    assert "The job type is paused until" in words(part(browser.get(UNKNOWN).text, "next-step"))


def test_the_splits_add_up_and_equal_their_lists(omar, tenants):
    north, south = tenants
    for name, tenant, worker in (("a", north, "one"), ("b", north, "two"), ("c", south, "<b>&two")):
        parked(tenant, name, worker)
    parked(north, "d", "one", code="cannot_tell")
    quarantine(north, "of another cause")
    everybody, own = signed_in(omar), signed_in(add_person("ada", north))
    assert split_of(everybody, UNKNOWN, "tenant") == {"North": 3, "South": 1}
    assert split_of(everybody, UNKNOWN, "error") == {"the call timed out": 3, "no answer about it": 1}
    assert split_of(everybody, UNKNOWN, "worker") == {"one": 2, "two": 1, "<b>&two": 1}
    assert split_of(own, UNKNOWN, "tenant") == {"North": 3}
    assert split_of(own, UNKNOWN, "worker") == {"one": 2, "two": 1}
    assert "counts for each worker" not in everybody.get(UNKNOWN).text


def test_an_item_that_was_taken_over_counts_for_both_workers_as_in_the_list(omar, tenants, superuser):
    begun(tenants[0], "a", "one")
    expire(superuser)
    claim_one("two")
    begun(tenants[1], "b", "two")
    expire(superuser)
    browser = signed_in(omar)
    assert split_of(browser, STALLED, "tenant") == {"North": 1, "South": 1}
    assert split_of(browser, STALLED, "worker") == {"two": 2, "one": 1}
    assert "counts for each worker" in browser.get(STALLED).text


def test_a_large_cause_says_which_figures_are_of_its_oldest_items(omar, tenants, monkeypatch):
    for name, value in (("SAMPLE", 3), ("FIRST", 2), ("SHARES", 2)):
        monkeypatch.setattr(cause_details, name, value)
    for number in range(4):
        parked(tenants[0], f"op-{number}", f"w{number}")
    page = signed_in(omar).get(UNKNOWN).text
    assert words(part(page, "by-worker")) == "By worker of the oldest 3 w0 1 w1 1 1 with 1 other worker"
    assert words(part(page, "by-tenant")) == "By tenant North 4"
    assert "for each of the oldest 2 items" in words(part(page, "next-step"))


def test_the_activity_names_decisions_requests_and_batches_without_their_reasons(omar, tenants):
    add_job_type(settle_seconds=0, second_person=["verdict"])
    asked = parked(tenants[0], "a")
    parked(tenants[1], "c")
    ada, sam = signed_in(add_person("ada", tenants[0])), signed_in(add_person("sam", tenants[1]))
    assert "No assignment, batch or decision was found" in text(ada.get(UNKNOWN))
    reconcile_with(omar, asked, "cannot_tell")
    request_verb(omar, "verdict", tenants[0], "a", inputs={"verdict": "happened"}, evidence="the desk looked it up")
    start_batch(ada, ada.post("/batches/new/", {"verb": "reconcile", "state": "unknown", "type": JOB_TYPE}))
    page = ada.get(UNKNOWN).text
    activity = words(part(page, "activity"))
    assert "omar chose “Reconcile” for 1 of these items" in activity
    assert "omar asked for “Record verdict” on 1 item" in activity
    assert "You started the batch “Reconcile”" in activity
    assert step_of(page)[1] == ["Batch runs"]
    assert not re.search(f"{WHY}|the desk", page)
    assert "No assignment, batch or decision was found" in text(sam.get(UNKNOWN))


def test_a_poll_gets_news_only_and_says_when_the_cause_is_over(omar, tenants):
    claim, browser = parked(tenants[0], "a"), signed_in(omar)

    def poll(after):
        return browser.get(UNKNOWN, headers=POLL | {"If-None-Match": after["ETag"]})

    assert 304 in [poll(browser.get(UNKNOWN)).status_code for _ in range(2)], "a minute may end between two reads"
    first = browser.get(UNKNOWN)
    pause(omar, tenants[0])
    paused = poll(first)
    assert ("North is paused" in paused.text, "<html" in paused.text) == (True, False)
    reconcile_with(omar, claim, "happened")
    over = poll(paused)
    assert "No item has this cause now" in over.text
    assert "data-region" in over.text, "it may begin again"


def test_the_chart_appears_with_the_first_sample(omar, tenants, superuser):
    parked(tenants[0], "a")
    parked(tenants[1], "b")
    assert "no history of this cause yet" in signed_in(omar).get(UNKNOWN).text
    (minute,) = superuser.execute("SELECT date_trunc('minute', now()) - interval '1 minute'").fetchone()
    superuser.execute("SELECT roll_up_causes(%s, now())", [minute])
    add_sampled(superuser, minute, minute + MINUTE)
    for user, items in ((omar, 2), (add_person("ada", tenants[0]), 1)):
        assert f'aria-label="Items, last 2 hours: steady at {items};' in signed_in(user).get(UNKNOWN).text


@pytest.mark.parametrize(
    ("period", "highest", "levels", "times"),
    [
        (NEW_CAUSE, 3, "0 1 2 3", "16:00 16:30 17:00 17:30"),
        (OLD_CAUSE, 150_000, "0 50 k 100 k 150 k", "18:30 00:30 06:30 12:30"),
    ],
)
def test_the_axes_have_round_ticks_in_the_viewers_zone(period, highest, levels, times):
    starts = period.starts(datetime.datetime(2027, 1, 3, 12, 10, tzinfo=datetime.UTC))
    values = [None, *[0] * 21, 1, highest]
    with timezone.override("Asia/Kolkata"):
        chart = chart_of(tuple(Point(at, at + period.step, value) for at, value in zip(starts, values, strict=True)))
    assert " ".join(tick.label for tick in chart.levels) == levels
    assert " ".join(tick.label for tick in chart.times) == times
    assert [bar.is_gap for bar in chart.bars] == [True, False, False]
    assert chart.bars[-1].y == chart.levels[-1].place == "0.00%"
