"""The overview and a cause say what is known, and put what needs action first."""

import re

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.queries.overview.rates import Rate
from tests.factories.actions import age_answers, reconcile_with
from tests.factories.api_client import api_of
from tests.factories.cause_pages import part as part_of
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue, guard_off, quarantine
from tests.factories.page_forms import text
from tests.factories.pauses import pause
from tests.factories.people import add_person, signed_in
from tests.factories.task_runs import all_tasks_ran, pass_seconds
from tests.factories.worker_reports import pass_minutes, report, wait_minutes

UNKNOWN, STALLED = f"/causes/?state=unknown&type={JOB_TYPE}", f"/causes/?stalled=yes&type={JOB_TYPE}"


@pytest.fixture
def omar(tenants):
    add_job_type(settle_seconds=0)
    report()
    return add_person("omar", None)


def begun(tenant, operation="op-1"):
    enqueue(tenant, operation)
    claim = claim_one()
    protocol.begin(claim)
    return claim


def status_line(user):
    found = re.search(r'<details id="status".*?<summary>(.*?)</summary>', signed_in(user).get("/").text, re.DOTALL)
    return found and " ".join(re.sub(r"<[^>]+>", "", found[1]).split())


def test_what_did_not_happen_is_not_counted_as_may_have_acted_while_the_answer_is_valid(omar, tenants, superuser):
    claims = [begun(tenants[0], f"op-{number}") for number in range(3)]
    for claim, verdict in zip(claims, ("did_not_happen", "did_not_happen", "cannot_tell"), strict=True):
        protocol.park(claim, outcome_code="timeout")
        reconcile_with(omar, claim, verdict)
    browser = signed_in(omar)
    assert re.search(r"May have acted 1 +2 did not happen", text(browser.get(UNKNOWN)))
    assert text(browser.get("/work/?state=unknown")).count("Did not happen") == 2
    assert api_of(omar).get("causes").json()["causes"][0]["may_have_acted"] == 1
    age_answers(superuser, seconds=600)
    assert "May have acted 3 " in text(browser.get(UNKNOWN))
    assert "Did not happen" not in text(browser.get("/work/?state=unknown"))


@pytest.mark.parametrize("paused", ["nothing", "all", "its tenant", "another tenant", "by the provider"])
def test_expired_claims_say_whether_a_pause_keeps_them(omar, tenants, superuser, paused):
    claim = begun(tenants[0])
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '5 seconds'")
    if paused == "by the provider":
        superuser.execute(
            "INSERT INTO rate_limit (job_type, since, until) VALUES (%s, now(), now() + interval '1 hour')", [JOB_TYPE]
        )
    elif paused != "nothing":
        pause(omar, {"all": None, "its tenant": tenants[0], "another tenant": tenants[1]}[paused])
    is_kept, browser, api = paused not in ("nothing", "another tenant"), signed_in(omar), api_of(omar)
    assert ("lease expired while paused" if is_kept else "worker unresponsive") in text(browser.get("/"))
    owner = "Workers, after the pause" if is_kept else "Workers, automatically"
    assert f"<strong>{owner}</strong>" in part_of(browser.get(STALLED).text, "next-step")
    assert api.get("causes").json()["causes"][0]["next_owner"] == owner
    assert api.get(f"items/{claim.op_digest.hex()}").json()["next_owner"] == owner


def test_the_status_line_shows_what_needs_action_and_counts_the_rest(omar, tenants, superuser):
    assert status_line(omar) is None
    add_job_type("other.job")
    pause(omar, None)
    assert status_line(omar) == "test.job is paused"
    pause(omar, tenants[0], "other.job")
    assert status_line(omar) == "other.job is paused for North and 1 note"
    assert status_line(add_person("sam", tenants[1])) == "test.job is paused"
    all_tasks_ran()
    pass_seconds(superuser, 4 * 60)
    pass_minutes(superuser, 2)
    assert status_line(omar) == "No worker reports · Some maintenance last ran 4 min ago and 2 notes"
    page = text(signed_in(omar).get("/"))
    assert re.search(r"last sign +2 min ago", page)
    assert re.search(r"Maintenance last ran +4 min ago +: ending expired claims", page)
    assert not re.search(r"sweep|find_twins|no worker runs|no keeper runs|task count", page)


@pytest.mark.parametrize("whom", ["all", "tenant"])
def test_a_paused_backlog_is_no_alarm(omar, tenants, superuser, whom):
    def is_alarm():
        return 'class="s-queued over"' in signed_in(omar).get("/").text

    enqueue(tenants[0])
    wait_minutes(superuser, 20)
    assert is_alarm()
    pause(omar, None if whom == "all" else tenants[0])
    assert not is_alarm()


@pytest.mark.parametrize(
    ("part", "whole", "is_over"), [(1, 1, False), (2, 2, False), (3, 3, True), (3, 100, True), (3, 1000, False)]
)
def test_one_or_two_events_are_no_alarm(part, whole, is_over):
    earlier = dict.fromkeys(("part_lately", "whole_lately", "part_before", "whole_before"), 0)
    assert Rate(part=part, whole=whole, threshold=0.01, **earlier).over_threshold is is_over


def test_a_rate_of_few_items_is_shown_as_a_count(omar, tenants):
    quarantine(tenants[0], "op-1")
    count()
    tile = re.search(r'<li id="signal-quarantine_rate".*?</a>', signed_in(omar).get("/").text, re.DOTALL)[0]
    assert "<strong>1 of 1</strong>" in tile
    assert " over" not in tile


@pytest.mark.parametrize("settle_seconds", [0, 600])
def test_an_answer_from_before_the_settle_time_rules_no_late_call_out(omar, tenants, settle_seconds):
    add_job_type(settle_seconds=settle_seconds)
    claim = begun(tenants[0])
    protocol.park(claim, outcome_code="timeout")
    reconcile_with(omar, claim, "did_not_happen")
    is_early, browser, path = settle_seconds > 0, signed_in(omar), claim.op_digest.hex()
    assert api_of(omar).get(f"items/{path}").json()["may_have_acted"] is is_early
    assert api_of(omar).get("items", begun="no").json()["count"] == (0 if is_early else 1)
    assert ("Did not happen so far" in text(browser.get("/work/"))) is is_early
    assert ("An earlier call may still arrive" in text(browser.get(f"/work/{path}/"))) is is_early


def test_expired_claims_that_a_pause_keeps_are_no_alarm(omar, tenants, superuser):
    def is_alarm():
        return 'class="tile s-stalled over"' in signed_in(omar).get("/").text

    for tenant in tenants:
        begun(tenant)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '20 minutes'")
    pause(omar, tenants[0])
    assert is_alarm()
    assert "waits for a pause" not in text(signed_in(omar).get("/"))
    pause(omar, tenants[1])
    assert not is_alarm()
    assert re.search("oldest 20 min +waits for a pause", text(signed_in(omar).get("/")))


def test_the_folded_filters_name_a_cause_once_and_in_words(omar, tenants):
    protocol.park(begun(tenants[0]), outcome_code="ambiguous:http_503")
    page = signed_in(omar).get(f"/work/?state=unknown&type={JOB_TYPE}&because=ambiguous:http_503").text
    assert re.findall("Cause: ([^<·]*)", page) == ["the API answered 503"]
