"""Links and forms that people had before North moved from main to east."""

import html
import re

import pytest

from fencewatch.dashboard.services import fan_out
from fencewatch.workitems import protocol
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.states import State
from tests.factories.actions import WHY, act_on
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue, make_item
from tests.factories.page_forms import form_on, press, text
from tests.factories.pauses import pause
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.second_person import ending_of, request_verb
from tests.features.cluster.moving import NORTH, SOUTH, move, unknown
from tests.fixtures.several import Three


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy machine is no slow database."""
    monkeypatch.setattr(fan_out, "GRACE_SECONDS", 60)
    monkeypatch.setattr(fan_out, "SECONDS", 60)
    monkeypatch.setattr(shards, "SHORT_GRACE_SECONDS", 60)


def test_old_links_the_search_and_open_forms_lead_to_the_new_database(three: Three) -> None:
    add_job_type(second_person=["reject"])
    make_item(State.UNKNOWN, NORTH)
    make_item(State.QUARANTINED, NORTH, "bad")
    request = request_verb(add_person("rita", NORTH, role="approver"), "reject", NORTH, "bad")
    omar, pia = signed_in(add_person("omar", NORTH)), signed_in(add_person("pia", NORTH, role="approver"))
    stranger, digest = signed_in(add_person("sam", SOUTH, role="approver")), digest_of(NORTH)
    link, east = f"/work/{digest}/", three.superusers["east"]
    reconcile = form_on(omar.get(link).content.decode(), "reconcile")
    agree = (form_on(pia.get("/requests/").content.decode(), "agree") or {}) | {"reason": WHY}

    move()

    assert "Database: east" in text(omar.get(link))
    assert stranger.get(link).status_code == 404
    assert [omar.post("/work/find/", {"q": asked})["Location"] for asked in ("op-1", digest)] == [link, link]
    assert press(omar, digest, "reconcile", reconcile).status_code == 303
    assert east.execute("SELECT FROM reconcile_run").rowcount == 1
    assert b'action="/in/east/requests/agree/"' in pia.get("/requests/").content
    assert stranger.post("/in/main/requests/agree/", agree).status_code in (404, 422)
    assert pia.post("/in/main/requests/agree/", agree).status_code == 303
    assert ending_of(east, request)[0] == "agreed"


def test_a_second_person_still_sees_on_whose_verdict_a_request_rests(three: Three) -> None:
    add_job_type(target="D", max_attempts=1, ceiling=2, settle_seconds=0, answer_valid_seconds=3600)
    ada, bob = add_person("ada", NORTH), signed_in(add_person("bob", NORTH))
    act_on(ada, "verdict", unknown(NORTH, "op-1"), verdict="did_not_happen")
    request_verb(ada, "redrive", NORTH)
    assert text(bob.get("/requests/")).count("ada recorded It did not happen") == 1
    move()
    assert "ada recorded It did not happen: the evidence is only in the audit log" in text(bob.get("/requests/"))


def test_a_tenants_pause_moves_with_it_and_job_types_add_up_all_databases(three: Three) -> None:
    add_job_type()
    for tenant in (NORTH, SOUTH):
        enqueue(tenant)
    ada, omar = add_person("ada", NORTH), signed_in(add_person("omar", None))
    pause(ada, NORTH)
    move()
    holds = {name: one.execute("SELECT FROM tenant_hold").rowcount for name, one in three.superusers.items()}
    assert (holds["main"], holds["east"]) == (0, 1)
    with shards.on_shard("east"):
        assert protocol.claim(job_type=JOB_TYPE, worker="host/1/aaaa") == []
    for page, count in (("/job-types/", 2), ("/in/east/job-types/", 1)):
        found = re.search(rf'href="([^"]*state=queued&amp;type={JOB_TYPE}[^"]*)">(\d+)<', omar.get(page).text)
        assert found is not None
        assert (int(found[2]), f" {count} item" in text(omar.get(html.unescape(found[1])))) == (count, True)
    browser = signed_in(ada)
    details = browser.get("/job-types/", {"type": JOB_TYPE}).text
    action = re.findall(r'action="([^"]*release-hold/)"', details)[0]
    assert browser.post(action, {**(form_on(details, "release-hold") or {}), "reason": WHY}).status_code == 303
    with shards.on_shard("east"):
        assert claim_one().tenant_id == NORTH
