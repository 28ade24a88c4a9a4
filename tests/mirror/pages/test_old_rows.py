"""Dead rows from long before the first scan are counted, until an operator brings them in or writes them off."""

import re
from html import escape
from typing import Any

import pytest
from django.test import Client

from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.mirror.scanning import reader
from tests.factories.people import add_person, signed_in
from tests.fixtures.attach_folder import WHY, words
from tests.mirror.attached import Attached
from tests.mirror.shop import SHOP, add, counts, left_out
from tests.mirror.team import Team

LONG_AGO = "8 days"


@pytest.fixture
def attached(team: Team, attach, monkeypatch) -> Attached:
    monkeypatch.setattr(reader, "MANY", 10)
    SHOP.create(team)
    add(team, "failed", 30, ago=LONG_AGO)
    add(team, "failed", 4, shop="south", ago=LONG_AGO)
    add(team, "failed", 2, of="charge", ago=LONG_AGO)
    return attach(profile=SHOP.profile)


def form(client: Client, job_type: str) -> dict[str, str]:
    (section,) = re.findall(rf'(?s)data-old="{job_type}".*?</section>', client.get("/unlisted/").text)
    return dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', section))


def send(client: Client, verb: str, fields: dict[str, str]) -> Any:
    return client.post("/unlisted/", fields | {"verb": verb, "reason": WHY})


def entries(attached: Attached) -> list[tuple]:
    statement = """SELECT verb, outcome, tenant_id, subject FROM audit_entry LEFT JOIN tenant USING (tenant_digest)
                    WHERE verb IN ('bring_in', 'write_off') ORDER BY at::date, outcome, verb DESC, tenant_id, subject"""
    return attached.ours.execute(statement).fetchall()


def test_old_rows_are_written_off_or_brought_in_by_job_type_without_a_write(attached: Attached, team: Team) -> None:
    before = team.run("SELECT xmin::text, * FROM jobs ORDER BY id").fetchall()
    assert "36 jobs failed long before Fencewatch came, and are only counted: email (34), charge (2)" in attached.text()
    assert (counts(attached), "All clear" in attached.text()) == ({}, False)
    for name in ("email", "charge"):
        assert send(attached.ada, "write_off", form(attached.ada, name)).status_code == 303
    for _ in range(2):
        assert re.search("36 old jobs written off.*All clear", attached.text())
        attached.scan()

    assert send(attached.ada, "bring_in", form(attached.ada, "email")).status_code == 303
    assert "34 more failed jobs are counted" in attached.text()
    attached.scan()
    assert counts(attached) == {("unknown", "email", "connection refused"): 34}
    assert left_out(attached) == {("old", "north", "charge"): 2}
    emails = [(shop, {"of": "email", "rows": rows}) for shop, rows in (("north", 30), ("south", 4))]
    assert sorted(entries(attached), key=str) == sorted(
        [
            *((verb, "applied", *of_shop) for verb in ("write_off", "bring_in") for of_shop in emails),
            ("write_off", "applied", "north", {"of": "charge", "rows": 2}),
        ],
        key=str,
    )
    assert team.run("SELECT xmin::text, * FROM jobs ORDER BY id").fetchall() == before


def test_an_operator_decides_only_about_the_old_rows_of_their_own_tenant(attached: Attached) -> None:
    sue = attached.person("sue", "south")
    assert "charge" not in attached.text("/unlisted/", sue)
    add_membership(user_id=attached.people["sue"].pk, tenant_id="north", role="viewer")
    fields = form(sue, "email")
    viewer = signed_in(add_person("vic", "south", role="viewer"))
    assert (form(viewer, "email"), fields["write_off"]) == ({}, "4")
    assert send(sue, "write_off", fields | {"write_off": "999"}).status_code == 303
    assert entries(attached) == [("write_off", "applied", "south", {"of": "email", "rows": 4})]
    assert ("All clear" in attached.text("/", viewer), "32 jobs failed long before" in attached.text()) == (True, True)


def test_a_write_off_covers_only_the_rows_that_the_user_saw(attached: Attached, team: Team) -> None:
    stale = form(attached.ada, "charge")
    add(team, "failed", of="charge", ago=LONG_AGO)
    attached.scan()
    answer = send(attached.ada, "write_off", stale)
    assert (answer.status_code, "more were found" in words(answer), escape(WHY) in answer.text) == (409, True, True)
    assert [entry[:3] for entry in entries(attached)] == [("write_off", "changed", None)]

    assert send(attached.ada, "write_off", form(attached.ada, "charge")).status_code == 303
    team.run("DELETE FROM jobs")
    attached.scan()
    add(team, "failed", of="charge", ago=LONG_AGO)
    attached.scan()
    assert "1 job failed long before" in attached.text()


def test_rows_that_a_colleague_has_decided_about_get_no_second_entry(attached: Attached) -> None:
    def decided_in() -> list[tuple[str, str]]:
        return [(verb, tenant) for verb, outcome, tenant, _ in entries(attached) if outcome == "applied"]

    sue = attached.person("sue", "south")
    assert send(sue, "bring_in", form(sue, "email")).status_code == 303
    stale = form(attached.ada, "email")
    assert send(attached.ada, "write_off", form(attached.ada, "email")).status_code == 303
    assert send(attached.ada, "write_off", stale).status_code == 409
    assert decided_in() == [("write_off", "north"), ("bring_in", "south")]
    assert send(attached.ada, "bring_in", form(attached.ada, "email")).status_code == 303
    assert decided_in() == [("write_off", "north"), ("bring_in", "north"), ("bring_in", "south")]


def test_watch_counts_old_rows_and_says_where_to_decide(team: Team, watch, watch_pages) -> None:
    SHOP.create(team)
    add(team, "failed", 3, ago=LONG_AGO)
    page = watch(profile=SHOP.profile).text("/unlisted/")
    assert ("email: 3 old failed jobs" in page, "Only fencewatch attach can bring them in" in page) == (True, True)


def test_a_write_off_stands_while_row_security_hides_its_rows(attached: Attached, team: Team) -> None:
    send(attached.ada, "write_off", form(attached.ada, "email"))
    for switch in ("ENABLE", "DISABLE"):
        team.run(f"ALTER TABLE jobs {switch} ROW LEVEL SECURITY")
        attached.scan()
    assert "34 old jobs written off" in attached.text()


def test_old_rows_use_up_no_job_types_until_they_are_brought_in(attached: Attached, team: Team) -> None:
    add(team, "failed", 520, of="past", ago=LONG_AGO)
    team.run("UPDATE jobs SET type = 'past-' || id % 1000 WHERE type = 'past'")
    attached.scan()
    add(team, "failed", of="refund")
    assert send(attached.ada, "bring_in", form(attached.ada, "charge")).status_code == 303
    attached.scan()
    assert {of: rows for (_, of, _), rows in counts(attached).items()} == {"refund": 1, "charge": 2}
    assert "more than 500 job types" not in attached.text()
