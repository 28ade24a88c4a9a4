"""The table of job types, and the forms that pause and resume one."""

import html
import re
from zoneinfo import ZoneInfo

import pytest

from fencewatch.dashboard.people.zone_cookie import COOKIE
from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.states import State
from tests.factories.actions import WHY
from tests.factories.api_client import api_of, problem
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, make_item
from tests.factories.page_forms import form_on, text
from tests.factories.pauses import digest_of_tenant, pause
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.rollups import MINUTE, add_minute, add_sampled
from tests.factories.worker_reports import wait_minutes

DETAILS, CAUSE = f"/job-types/?type={JOB_TYPE}", f"/causes/?state=unknown&type={JOB_TYPE}"


@pytest.fixture
def ada(tenants):
    add_job_type()
    return add_person("ada", tenants[0])


def cells(user, name=JOB_TYPE):
    row = re.search(rf'<tr[^>]* id="t-{name}".*?</tr>', signed_in(user).get("/job-types/").text, re.DOTALL)[0]
    found = re.findall(r'<t[hd] [^>]*class="c-(\w+)"[^>]*>(.*?)</t[hd]>', row, re.DOTALL)
    return {column: " ".join(re.sub(r"<[^>]+>", "", cell).split()) for column, cell in found}


def choices(page):
    return re.findall(r'type="radio" name="tenant" value="(\w*)"', page)


def send(browser, address, verb, **given):
    form = {name: html.unescape(value) for name, value in form_on(browser.get(address).text, verb).items()}
    return browser.post(f"/job-types/{verb}/", form | {"reason": WHY, "hours": 4} | given)


def test_a_row_has_the_work_of_the_users_own_tenants(ada, tenants, superuser):
    north, south = tenants
    for state in (State.UNKNOWN, State.QUARANTINED, State.CLAIMED):
        make_item(state, north, state)
    make_item(State.UNKNOWN, south)
    enqueue(south, "oldest")
    wait_minutes(superuser, 50)
    enqueue(north, "waits")
    enqueue(north, "strange", job_type="nobody.knows")
    wait_minutes(superuser, 10)
    (now,) = superuser.execute("SELECT clock_timestamp()").fetchone()
    add_sampled(superuser, now - 30 * MINUTE, now)
    for tenant, minutes, finished in ((north, 2, 15), (south, 2, 35), (north, 20, 1000)):
        add_minute(superuser, now - minutes * MINUTE, tenant, finished=finished)
    omar = add_person("omar", None)
    same = {"name": JOB_TYPE, "running": "1", "limit": "", "paused": ""}
    own = {"waiting": "1", "stuck": "1 unknown 1 quarantined", "oldest": "10 min", "rate": "3/min"}
    assert cells(ada) == same | own
    assert cells(omar) == same | {"waiting": "2", "stuck": "2 unknown 1 quarantined", "oldest": "1 h", "rate": "10/min"}
    for user in (ada, omar):
        assert cells(user, "nobody.knows")["name"] == "nobody.knows not registered"
    assert "nobody.knows" not in signed_in(add_person("sam", south)).get("/job-types/").text


def test_a_rate_that_was_not_recorded_lately_is_not_known(ada, tenants, superuser):
    (now,) = superuser.execute("SELECT clock_timestamp()").fetchone()
    add_minute(superuser, now - 10 * MINUTE, tenants[0], finished=15)
    assert cells(ada)["rate"] == "not known"


def test_the_table_sorts_and_leads_to_the_details(ada, tenants):
    add_job_type("other.job")
    enqueue(tenants[0])
    browser = signed_in(ada)
    for column in ("waiting", "oldest"):
        for sort, first in ((column, "legacy"), (f"-{column}", JOB_TYPE)):
            assert re.search(r'id="t-([\w.]+)"', browser.get("/job-types/", {"sort": sort}).text)[1] == first
    assert f'href="{DETAILS}"' in browser.get("/job-types/").text
    assert "Duplicate risk" in browser.get(DETAILS).text
    assert browser.get("/job-types/?type=absent").status_code == 404


def test_job_types_in_trouble_come_first_unless_a_column_is_sorted(ada, tenants):
    for name, state in (("y.invalid", State.QUARANTINED), ("z.unknown", State.UNKNOWN)):
        add_job_type(name)
        make_item(state, tenants[0], name, job_type=name)
    browser = signed_in(ada)
    usual, by_name = (re.findall(r'id="t-([\w.]+)"', browser.get(f"/job-types/{q}").text) for q in ("", "?sort=name"))
    assert usual == ["z.unknown", "y.invalid", *sorted([JOB_TYPE, "legacy"])]
    assert by_name == sorted(usual)


def test_a_tenants_operator_pauses_from_the_cause_and_resumes(ada, tenants):
    north, south = tenants
    for tenant in tenants:
        make_item(State.UNKNOWN, tenant)
    enqueue(north, "waits")
    browser, own = signed_in(ada), digest_of_tenant(north).hex()
    assert choices(browser.get(CAUSE).text) == [own]
    assert len(choices(signed_in(add_person("omar", None)).get(CAUSE).text)) == 3
    assert choices(signed_in(add_person("vera", north, role="viewer")).get(CAUSE).text) == []
    assert send(browser, CAUSE, "hold", tenant=own)["Location"] == CAUSE
    assert choices(browser.get(CAUSE).text) == []
    assert "until" in cells(ada)["paused"]
    assert "paused for this tenant" in text(browser.get(f"/work/{digest_of(north, 'waits')}/"))
    sam = add_person("sam", south)
    assert cells(sam)["paused"] == ""
    assert all(WHY not in signed_in(sam).get(address).text for address in ("/", CAUSE, DETAILS))
    assert send(browser, DETAILS, "release-hold")["Location"] == DETAILS
    assert cells(ada)["paused"] == ""


@pytest.mark.parametrize("ends", ["of all", "of one"])
def test_a_resume_names_the_other_pause_that_still_stops_the_same_work(tenants, ends):
    add_job_type()
    omar = add_person("omar", None)
    for whom in (None, *tenants):
        pause(omar, whom)
    browser = signed_in(omar)
    panel = "all" if ends == "of all" else digest_of_tenant(tenants[0]).hex()
    form = form_on(browser.get(DETAILS).text.partition(f'id="pause-{panel}"')[2], "release-hold")
    form = {name: html.unescape(value) for name, value in form.items()} | {"reason": WHY}
    said = text(browser.post("/job-types/release-hold/", form, follow=True))
    assert re.findall(r"It is still paused for (.*?)\.", said) == [
        "North, South" if ends == "of all" else "all tenants"
    ]


def test_an_ended_pause_of_all_tenants_is_not_in_the_way_of_one_tenants(ada, tenants, superuser):
    superuser.execute("UPDATE job_type SET held_until = now() - interval '1 day'")
    assert send(signed_in(ada), DETAILS, "hold", tenant=digest_of_tenant(tenants[0]).hex()).status_code == 303


@pytest.mark.parametrize("tenant", ["", "nonsense", "0" * 64, "other"])
def test_a_form_for_a_tenant_that_is_not_the_users_pauses_nothing(ada, tenants, superuser, tenant):
    tenant = digest_of_tenant(tenants[1]).hex() if tenant == "other" else tenant
    refused = send(signed_in(ada), DETAILS, "hold", tenant=tenant)
    assert (refused.status_code, WHY in refused.text) == (403, True)
    assert superuser.execute("SELECT count(*), held_types() FROM tenant_hold").fetchone() == (0, [])


def test_a_garbled_tenant_does_not_stand_for_all_tenants(ada, superuser):
    assert send(signed_in(add_person("omar", None)), DETAILS, "hold", tenant="nonsense").status_code >= 400
    assert superuser.execute("SELECT held_work()").fetchone() == ([],)


def test_a_refused_form_keeps_its_tenant_and_reason(ada, tenants):
    omar, south = signed_in(add_person("omar", None)), digest_of_tenant(tenants[1]).hex()
    refused = send(omar, DETAILS, "hold", tenant=south, hours=0)
    assert refused.status_code == 422
    assert f'value="{south}" required checked' in refused.text
    assert f'value="{WHY}"' in refused.text


def test_the_api_pauses_and_resumes_one_tenant(ada, tenants):
    api, own = api_of(ada), digest_of_tenant(tenants[0]).hex()
    pause(add_person("omar", None), tenants[1])
    body = {"job_type": JOB_TYPE, "held_until": None, "reason": WHY, "tenant": own}
    hold = api.post("holds", body | {"hours": 1}).json()["hold"]
    assert (hold["is_held"], [(one["tenant"], one["reason"]) for one in hold["tenants"]]) == (False, [(own, WHY)])
    assert hold in api.get("holds").json()["holds"]
    assert problem(api.post("holds/release", body)) == (409, "changed_meanwhile")
    released = api.post("holds/release", body | {"held_until": hold["tenants"][0]["held_until"]})
    assert released.json()["hold"]["tenants"] == []


@pytest.mark.parametrize("others", [0, 10])
def test_all_tenants_are_never_chosen_beforehand(ada, tenants, others):
    make_item(State.UNKNOWN, tenants[0])
    for number in range(others):
        add_tenant(tenant_id=f"tenant-{number}")
        make_item(State.UNKNOWN, f"tenant-{number}")
    assert "required checked" in signed_in(ada).get(CAUSE).text, "her only tenant"
    pause(ada, tenants[0])
    omar = signed_in(add_person("omar", None))
    form = omar.get(CAUSE).text.partition('aria-label="Pause test.job"')[2].partition('<label for="hours')[0]
    assert ('value="all"' in form, "checked" in form, "selected" in form) == (True, False, False)
    assert ('required><option value="">' in form) is bool(others)
    assert send(omar, CAUSE, "hold", tenant="all").status_code == 303
    assert cells(ada)["paused"].startswith("All tenants")


def test_the_audit_entry_of_a_pause_has_its_end_in_the_viewers_zone(ada, tenants, superuser):
    pause(ada, tenants[0])
    entry, until = superuser.execute(
        "SELECT entry_id, held_until FROM audit_entry, tenant_hold WHERE verb = 'hold'"
    ).fetchone()
    auditor = signed_in(add_person("udo", tenants[0], role="auditor"))
    auditor.cookies[COOKIE] = "Asia/Tokyo"
    shown = f"{until.astimezone(ZoneInfo('Asia/Tokyo')):%Y-%m-%d %H:%M:%S}"
    assert re.search(rf"{shown}\.\d+ JST", auditor.get(f"/audit/{entry}/").text)
