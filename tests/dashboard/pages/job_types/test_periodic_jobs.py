"""The Job types page and the API say when a periodic job runs next, without its code."""

import re
from datetime import UTC, datetime, timedelta
from html import unescape
from typing import Any

import pytest

from fencewatch.workitems.jobs.registration import job_type_table
from tests.factories.api_client import api_of
from tests.factories.people import add_person, signed_in
from tests.factories.periodic import LAST, NAME, ON_THE_DAY, YEARLY, deploy, tick, years_go_by

ALL: dict[str, Any] = {"cron_tenants": "all"}


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_person("ada", tenants[0])


def card(user: Any, name: str = NAME) -> str:
    page = signed_in(user).get("/job-types/", {"type": name}).content.decode()
    section = page.partition(f'id="t-{name}"')[2].partition("</section>")[0]
    assert section
    return " ".join(unescape(re.sub("<[^>]*>", "", re.sub("</d[td]>|<small>", " ", section))).split())


def schedule(user: Any) -> Any:
    return next(one["schedule"] for one in api_of(user).get("holds").json()["holds"] if one["job_type"] == NAME)


def test_the_next_time_is_shown_in_the_zone_of_the_job(ada: Any) -> None:
    deploy(cron="30 6 * * *", timezone="Asia/Kolkata", **ALL)
    shown = card(ada)
    assert "Schedule 30 6 * * * in Asia/Kolkata, for all tenants" in shown
    assert re.search(r"Next run \w{3} \d\d \w{3} \d{4} 06:30 IST, in \d+ \w+", shown)
    assert "Last time none yet" in shown
    assert "not enqueued" not in shown
    assert schedule(ada)["next_at"].endswith("T01:00:00+00:00")


def test_a_missed_time_is_shown_until_it_is_enqueued(ada: Any, superuser: Any) -> None:
    code = deploy(**ALL)
    years_go_by(superuser)
    times = {"cron": YEARLY, "timezone": "UTC", "next_at": LAST.replace(year=LAST.year + 1).isoformat()}
    assert f"{LAST:%d %b %Y} 00:00 UTC was not enqueued" in card(ada)
    assert schedule(ada) == times | {"last_at": None, "missed_at": LAST.isoformat()}
    tick(code)
    assert f"Last time {LAST:%a %d %b %Y} 00:00 UTC" in card(ada)
    assert "not enqueued" not in card(ada)
    assert schedule(ada) == times | {"last_at": LAST.isoformat(), "missed_at": None}


def test_skipped_times_are_shown_and_a_change_hides_no_missed_time(ada: Any, superuser: Any) -> None:
    deploy(**ALL)
    years_go_by(superuser)
    code = deploy(cron=f"0 0,1 {ON_THE_DAY}", **ALL)
    day, year = f"{LAST:%d %b}", LAST.year
    assert schedule(ada)["missed_at"] == LAST.isoformat()
    assert "Last skipped" not in card(ada)
    tick(code)
    assert re.search(rf"Last skipped 2 times from \w+ {day} {year - 2} 00:00 UTC to \w+ {day} {year - 1}", card(ada))


def test_a_hold_explains_a_missed_time(ada: Any, superuser: Any) -> None:
    deploy(**ALL)
    years_go_by(superuser)
    job_type_table.hold(NAME, until=datetime.now(UTC) + timedelta(hours=1), reason="the bank is closed")
    assert "nothing is enqueued during the pause" in card(ada)
    assert "was not enqueued" not in card(ada)


def test_problems_with_tenants_are_shown_before_the_first_time(ada: Any) -> None:
    tick(deploy())
    assert "Next run none there is not exactly one tenant" in card(ada)
    assert schedule(ada)["next_at"] is None
    tick(deploy(cron_tenants=["misspelt"]))
    assert "a tenant in its cron_tenants does not exist" in card(ada)
    assert "misspelt" not in card(ada)


def test_only_the_present_name_of_a_job_with_a_schedule_has_one(ada: Any) -> None:
    deploy(**ALL)
    deploy(name="billing.renamed", former_names=[NAME], **ALL)
    assert ["Next run" in card(ada, name) for name in (NAME, "billing.renamed")] == [False, True]
    deploy(name="billing.renamed", former_names=[NAME], cron=None)
    assert "Next run" not in card(ada, "billing.renamed")


@pytest.mark.parametrize("newer", ['{"timezone": "Mars/Olympus"}', '{"cron": "@sunrise"}'])
def test_a_schedule_that_this_host_cannot_read_breaks_no_page(ada: Any, superuser: Any, newer: str) -> None:
    deploy(**ALL)
    superuser.execute("UPDATE job_type SET schedule = schedule || %s::jsonb WHERE name = %s", [newer, NAME])
    assert "Next run not known" in card(ada)
