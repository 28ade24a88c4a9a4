"""The viewer's time zone: choosing it, the times that follow it, and those that stay in UTC."""

import datetime
import re
from typing import Any
from urllib.parse import urlencode

import pytest
from django.conf import settings
from django.http import QueryDict
from django.utils import timezone

from fencewatch.dashboard.pages.audit.rights import RightsForm
from fencewatch.dashboard.people.zone_cookie import COOKIE
from fencewatch.dashboard.services.caller import Caller
from fencewatch.workitems.states import State
from tests.factories.api_client import api_of
from tests.factories.items import add_job_type, enqueue, make_item
from tests.factories.page_forms import text
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.reviews import NORTH, past_entry
from tests.factories.second_factor import proved

BERLIN = "Europe/Berlin"
BACK = datetime.datetime(2025, 10, 26, 1, tzinfo=datetime.UTC)  # Berlin's clocks go from 03:00 to 02:00
HALF = datetime.timedelta(minutes=30)


@pytest.fixture
def noor(tenants: tuple[str, str]) -> Any:
    return add_person("noor", NORTH, role="auditor")


def in_zone(person: Any, zone: str) -> Any:
    client = signed_in(person)
    assert client.post("/account/", {"time_zone": zone}).status_code == 303
    return client


def listed(page: Any) -> list[int]:
    return [int(number) for number in re.findall(r'<tr id="a-(\d+)"', page.text)]


def test_a_zone_is_chosen_by_its_name_or_its_city(noor: Any) -> None:
    client = signed_in(noor)
    assert "Times in UTC" in client.get("/work/").text
    for typed, back, name, to in (
        (" new york", "/work/?state=unknown", "America/New_York", "/work/?state=unknown"),
        ("europe/berlin", "https://example.org/", BERLIN, "/"),
    ):
        assert client.post("/account/", {"time_zone": typed, "next": back})["Location"] == to
        assert f"Times in {name}" in client.get("/work/").text
    refused = client.post("/account/", {"time_zone": "<Mars>"})
    assert (refused.status_code, 'value="&lt;Mars&gt;"' in refused.text) == (422, True)
    assert f"Times in {BERLIN}" in refused.text
    assert timezone.get_current_timezone_name() == "UTC"
    client.cookies[COOKIE] = "Gone/Zone"
    assert "Times in UTC" in client.get("/work/").text


def test_kept_html_and_etags_do_not_mix_zones(noor: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(settings, "SHARED_SECONDS", 60)
    add_job_type()
    make_item(State.UNKNOWN, NORTH, "two")
    enqueue(NORTH, "one")
    address, tokyo, usual = f"/work/{digest_of(NORTH, 'one')}/", signed_in(noor), signed_in(noor)
    tokyo.cookies[COOKIE] = "Asia/Tokyo"
    first, second = tokyo.get(address), usual.get(address)
    assert set(re.findall(r"\d (\w+)</time>", first.text)) - {"s"} == {"JST"}
    assert re.search(r'title="[^"]* JST \([^"]* UTC\)"', first.text)
    assert "JST" not in second.text
    polls = [
        tokyo.get(address, headers={"HX-Request": "true", "If-None-Match": one["ETag"]}) for one in (first, second)
    ]
    assert [poll.status_code for poll in polls] == [304, 200]
    assert " JST (" in polls[0]["Fencewatch-Time"]
    assert [re.findall(r"times in (\S+)</p>", one.get("/").text) for one in (tokyo, usual)] == [["Asia/Tokyo"], ["UTC"]]


def test_a_filter_means_the_same_instants_for_everybody(noor: Any) -> None:
    first, second = (past_entry(NORTH, at=str(at)) for at in (BACK - HALF, BACK + HALF))
    berlin, usual = in_zone(noor, BERLIN), signed_in(noor)
    asked = {"from": "2025-10-26 01:45", "to": "2025-10-26 02:15 CET", "zone": BERLIN}
    link = berlin.get("/audit/", asked)["Location"]
    assert link == "/audit/?from=2025-10-25T23:45Z&to=2025-10-26T01:15Z"
    assert listed(berlin.get(link)) == listed(usual.get(link)) == [first]
    assert re.findall(r'name="(?:from|to|zone)" value="([^"]*)"', berlin.get(link).text)[:3] == list(asked.values())
    old_link = berlin.get("/audit/", {"from": "2025-10-26 01:00", "to": "2025-10-27"})
    assert listed(old_link) == [second]
    assert "2025-10-26 02:30:00 CET" in text(old_link)
    api = api_of(noor).get("audit-entries", **{"from": "2025-10-26T01:00Z", "to": "2025-10-27T00:00Z"})
    assert [one["at"][:16] for one in api.json()["entries"]] == ["2025-10-26T01:30"]


@pytest.mark.parametrize(("path", "name"), [("/work/", "since"), ("/audit/", "from")])
def test_a_time_that_is_not_one_instant_is_kept_and_explained(path: str, name: str, noor: Any) -> None:
    berlin = in_zone(noor, BERLIN)
    for typed, why in (("2025-03-30 02:30", "does not exist"), ("soon", "such as"), ("2025-10-26 02:30", "twice")):
        page = berlin.get(path, {name: typed, "zone": BERLIN}, follow=True)
        assert (page.status_code, why in text(page), f'value="{typed}"' in page.text) == (400, True, True)
    choices = re.findall(r'href="\?([^"]*)">\w+ 02:30 \((\w+)\)', page.text)
    assert choices == [(f"{name}=2025-10-26T00:30Z", "CEST"), (f"{name}=2025-10-26T01:30Z", "CET")]
    assert berlin.get(path, {name: "2025-10-26", "zone": "Mars"}).status_code == 400


def test_a_day_of_the_rights_has_as_many_hours_as_in_its_zone(noor: Any) -> None:
    def hours(**query: str) -> tuple[str, float]:
        rights = RightsForm(QueryDict(urlencode(query)), tenants=()).rights(at=timezone.now())
        return f"{rights.since:%d %H:%M}", (rights.until - rights.since) / datetime.timedelta(hours=1)

    with Caller(user_id=noor.pk, username="noor", signed_in_at=None).context(), timezone.override(BERLIN):
        assert hours(on="26 Oct 2025", zone=BERLIN) == ("25 22:00", 25)
        assert hours(on="2025-03-30", zone=BERLIN) == ("29 23:00", 23)
        assert hours(on="2025-10-26") == ("26 00:00", 24)
    berlin = in_zone(noor, BERLIN)
    assert f"On ({BERLIN})" in berlin.get("/audit/rights/").text
    assert "on 2025-10-26, UTC" in berlin.get("/audit/rights/?on=2025-10-26").text
    assert f"on 2025-10-26, {BERLIN}" in signed_in(noor).get(f"/audit/rights/?on=2025-10-26&zone={BERLIN}").text
    assert berlin.get("/audit/rights/?zone=Mars").status_code == 400


def test_an_end_date_is_typed_in_the_zone_of_its_form(noor: Any, superuser: Any) -> None:
    root = add_person("root", None, role="administrator")
    client = proved(root)
    client.cookies[COOKIE] = BERLIN
    page = client.get(f"/people/{noor.pk}/")
    assert f'name="zone" value="{BERLIN}"' in page.text
    given = {"change": "give", "role": "viewer", "tenant": "all", "reason": "cover", "until": "2999-01-01"}
    for more, end in (({"zone": BERLIN}, "2998-12-31 23:00"), ({}, "2999-01-01 00:00")):
        assert client.post(f"/people/{noor.pk}/change/", given | more).status_code == 303
        (found,) = superuser.execute("SELECT ends_at FROM membership WHERE role = 'viewer'").fetchone()
        assert f"{found.astimezone(datetime.UTC):%Y-%m-%d %H:%M}" == end
    assert "2999-01-01 01:00 CET" in text(client.get(f"/people/{noor.pk}/"))
