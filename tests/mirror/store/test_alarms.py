"""Rows that vanish unresolved, or are written after a decision, are reported until somebody acknowledges them."""

import re
from importlib import import_module
from typing import Any

import pytest
from django.test import Client

from fencewatch.dashboard.pages.overview import alarms as alarms_page
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.features.alerting.notifications.channels import Channel, Message, Sent
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.features.readiness.doctor.mirror import attached_table
from fencewatch.workitems.mirror.table.database_name import attached_database
from fencewatch.workitems.queries.status.mirror import DOUBTS, MAX_COUNTS, NEXT_STEPS, status
from tests.factories.people import add_person, signed_in
from tests.fixtures.attach_folder import WHY, _form
from tests.mirror.attached import Attached
from tests.mirror.queues import MAILS
from tests.mirror.team import Team


def alarms(attached: Attached) -> set[str]:
    return {name for (name,) in attached.ours.execute("SELECT operation_id FROM mirrored_row WHERE alarm IS NOT NULL")}


def form(client: Client, query: str = "") -> Any:
    return _form(client.get(f"/alarms/{query}").text, '/alarms/[^"]*')


def notified(*tenants: bytes) -> str:
    sent: list[Message] = []

    def send(messages: list[Message]) -> list[Sent]:
        sent.extend(messages)
        return [Sent(took=1, failures=())] * len(messages)

    options: dict[str, Any] = {"states": ("unknown",), "trouble": True, "tenants": tenants, "quiet_minutes": 0}
    notify([Channel(name=f"of-{len(tenants)}", urls=("json://127.0.0.1",), **options)], sending=send)
    return " ".join(message.title for message in sent)


def vanish(attached: Attached, where: str = "true") -> None:
    attached.scan()
    attached.team.run(f"DELETE FROM work_item WHERE {where}")
    attached.scan()


def test_vanished_rows_are_reported_until_those_seen_are_acknowledged_on_a_read_only_table(team: Team, attach) -> None:
    for state in ("unknown", "quarantined", "claimed", "queued"):
        team.add(state, 2)
    attached = attach(may_update=False)
    vanish(attached)
    assert re.search("4 unresolved rows have vanished.*The table needs a look", attached.text())
    assert "Its row vanished" in attached.text(attached.page("unknown-1"))
    assert "Its row vanished" not in attached.text(attached.page("claimed-1"))
    assert (notified(), notified()) == (f"Fencewatch from {attached_database()}: 4 rows vanished while unresolved", "")
    assert 'fencewatch_row_alarms{kind="vanished"} 4.0' in exposition()
    assert Client().get("/health/").status_code == 200
    for reason in (" ", "seeunknown-2x"):
        assert attached.send(form(attached.ada), reason=reason).status_code == 422
    assert attached.send(form(attached.ada), token="").status_code == 422
    for query in ("kind=other", "until=" + "9" * 30, "tenant=x", "item=%00"):
        assert attached.ada.get(f"/alarms/?{query}").status_code == 400

    seen, too_late = form(attached.ada), form(attached.ada)
    team.add("unknown")  # unknown-1 comes back, and then vanishes again
    team.add("unknown", name="new")
    vanish(attached)
    assert [attached.send(seen).status_code for _ in range(2)] == [303, 303]
    refused = attached.send(too_late, reason="these were paid")
    assert (refused.status_code, "these were paid" in refused.text) == (409, False), "its form is about other alarms"
    assert (alarms(attached), "2 rows vanished" in notified()) == ({"unknown-1", "new-1"}, True)
    last = form(attached.ada)
    attached.send(last, item=last[1]["shown"].split()[0])
    assert len(alarms(attached)) == 1
    attached.send(form(attached.ada))
    attached.scan()
    assert ("All clear" in attached.text(), notified()) == (True, "")
    entries = attached.ours.execute(
        "SELECT count(*), count(DISTINCT op_digest), actor, reason, subject ->> 'alarm' FROM audit_entry"
        " LEFT JOIN audit_text USING (entry_id) WHERE (verb, outcome) = ('acknowledge', 'applied') GROUP BY 3, 4, 5"
    )
    assert entries.fetchall() == [(5, 5, attached.people["ada"].pk, WHY, "vanished")]


def test_alarms_are_paged_and_belong_to_their_tenants(team: Team, attach, monkeypatch: pytest.MonkeyPatch) -> None:
    for tenant in ("acme", "viewed", "hidden"):
        team.add("unknown", 2, tenant=tenant, name=tenant)
    attached = attach()
    vanish(attached)
    user = add_person("cat", "acme")
    add_membership(user_id=user.pk, tenant_id="viewed", role="viewer")
    cat = signed_in(user)
    ((hidden,),) = attached.ours.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = 'hidden'")
    assert re.search("4 unresolved rows.*4 alarms", attached.text("/alarms/", cat))
    assert "2 rows vanished" in notified(hidden)
    for query in (f"?tenant={hidden.hex()}", f"?item={attached.digest('hidden-1').hex()}"):
        assert "No open alarm matches" in attached.text(f"/alarms/{query}", cat)
        assert attached.send(form(cat), cat, shown=form(attached.ada, query)[1]["shown"]).status_code == 404
    assert attached.send(form(cat), cat, shown=form(attached.ada)[1]["shown"]).status_code == 403
    own, theirs = form(cat), form(attached.ada, f"?tenant={hidden.hex()}")
    attached.send(own, cat, shown=f"{own[1]['shown']} {theirs[1]['shown']}")
    assert (alarms(attached), form(cat)) == ({"viewed-1", "viewed-2", "hidden-1", "hidden-2"}, None)

    monkeypatch.setattr(alarms_page, "PAGE", 3)
    first = attached.ada.get("/alarms/").text
    second = attached.ada.get("/alarms/" + re.findall(r'rel="next" href="(.*?)"', first)[0]).text
    assert sorted(re.findall(r"/work/\w{64}/", first + second)) == sorted(map(attached.page, alarms(attached)))


def test_a_write_after_a_decision_is_an_alarm_whose_form_may_need_a_recent_sign_in(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach)
    attached.act("3", "revoke")
    MAILS.complete(team, {"id": 3})
    attached.scan()
    assert re.search("1 row was written after a decision.*Its row was written", attached.text(attached.page("3")))
    assert "1 row of receipt written after a decision" in notified()
    assert "contradicted" in status(using="owner").doubts
    attached.ours.execute("UPDATE job_type SET recent_sign_in_seconds = 60")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("fencewatch.dashboard.people.sign_in_flow.signed_in_at", lambda request: None)
        assert attached.send(form(attached.ada)).status_code == 403
    attached.ours.execute("UPDATE job_type SET recent_sign_in_seconds = NULL")
    with attached.ours.transaction():  # lock the mirrored rows, as a scan does
        attached.ours.execute("SELECT FROM mirrored_row FOR UPDATE")
        assert attached.send(form(attached.ada)).status_code == 503
    attached.send(form(attached.ada))
    attached.scan()
    assert (alarms(attached), attached.items()["3"]) == (set(), "succeeded")


def test_an_upgrade_raises_the_alarms_of_rows_that_vanished_before(team: Team, attach) -> None:
    team.add("unknown", 3)
    team.add("quarantined")
    team.add("claimed")
    attached = attach()
    attached.let_settle()
    attached.act("unknown-2", "verdict", verdict="cannot_tell")
    vanish(attached, "operation_id <> 'unknown-3'")
    raised = alarms(attached)
    with attached.ours.transaction():
        attached.ours.execute("SET LOCAL ROLE fencewatch_owner; UPDATE mirrored_row SET alarm = NULL, alarm_at = NULL")
        attached.ours.execute(import_module("fencewatch.workitems.migrations.0040_profiles").VANISHED)
    assert alarms(attached) == raised == {"unknown-1", "quarantined-1"}


@pytest.mark.parametrize("rows", [5, pytest.param(50_000, marks=pytest.mark.long)])
def test_one_step_acknowledges_all_rows_that_a_queue_has_pruned(team: Team, attach, monkeypatch, rows: int) -> None:
    monkeypatch.setattr(alarms_page, "PAGE", 2)
    team.add("unknown", rows)
    team.add("unknown", 1, name="later")
    team.add("unknown", 3, tenant="other", name="theirs")
    attached = attach()
    vanish(attached, "operation_id <> 'later-1'")
    nora = attached.person("nora", "acme")
    page, (path, fields) = nora.get("/alarms/").text, form(nora)
    (until,) = re.findall(rf'name="vanished_until" value="(\d+)">Acknowledge all {rows:,} vanished rows', page)
    vanish(attached)
    assert nora.post(path, fields | {"reason": WHY, "vanished_until": until}).status_code == 303
    assert alarms(attached) == {"later-1", "theirs-1", "theirs-2", "theirs-3"}
    entries = (
        "SELECT subject ->> 'alarm', subject ->> 'of', subject -> 'rows' FROM audit_entry WHERE verb = 'acknowledge'"
    )
    assert attached.ours.execute(entries).fetchall() == [("vanished", "legacy", rows)]


@pytest.mark.parametrize("call", ["vanished_rows()", "end_vanished_alarms(now())"])
def test_permissions_are_read_once_for_all_vanished_rows_that_the_statistics_lack(team: Team, attach, call) -> None:
    team.add("unknown", 300)
    attached = attach()
    attached.ours.execute("ANALYZE tenant, mirrored_row")
    vanish(attached)
    attached.person("nora", "acme")
    with attached.ours.transaction():
        attached.ours.execute("SET LOCAL track_functions = 'all'")
        attached.ours.execute("SELECT stand_in(%s)", [attached.people["nora"].pk])
        assert attached.ours.execute(f"SELECT items FROM {call}").fetchone() == (300,)
        calls = "SELECT calls FROM pg_stat_xact_user_functions WHERE funcname = 'tenants_open_to'"
        assert attached.ours.execute(calls).fetchone() == (1,)


def test_each_doubt_about_the_table_replaces_all_clear_with_advice_but_notifies_nobody(team: Team, attach) -> None:
    MAILS.create(team)
    team.run("DELETE FROM mails")
    attached = attach(profile=MAILS.profile)
    counted = "INSERT INTO mirror_count (state, flaw, items) "
    many = f"{counted} SELECT n, 'unmapped', 9 FROM generate_series(0, {MAX_COUNTS}) n"
    for code, stored, advice in (
        ("dead_rows", f"{counted} VALUES ('dead', 'unlisted', 1000000)", "1,000,000 more failed jobs"),
        ("overdue", f"{counted} VALUES ('queued', 'overdue', 1)", "since the first scan.*read.claimable"),
        ("maybe_dead", f"{counted} VALUES ('failed_terminal', 'maybe_dead', 2)", "may have acted.*--profile"),
        ("odd_rows", many, "read.state.*9 more rows are not understood"),
        ("off_clock", "UPDATE attachment SET doubts = '{off_clock}'", "--time-zone"),
        ("lag_unknown", "UPDATE attachment SET doubts = '{lag_unknown}'", "Use the primary"),
    ):
        attached.scan()
        attached.ours.execute(stored)
        text = attached.text()
        assert (code, bool(re.search(advice, text)), "All clear" in text, notified()) == (code, True, False, "")
        assert [(one.mark, one.says) for one in attached_table()] == [("note", f"{DOUBTS[code]}. {NEXT_STEPS[code]}")]
