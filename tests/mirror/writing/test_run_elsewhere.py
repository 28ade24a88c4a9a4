"""A failed row that only its queue's own command can rerun is left to that command, under the rules of a redrive."""

import html
import io
import re

import pytest
from django.core.management import call_command

from fencewatch.dashboard.services import actions
from fencewatch.workitems.features.foreign import runner
from tests.factories import batches
from tests.factories.api_client import api_of, problem
from tests.factories.people import add_person
from tests.factories.tombstones import age_history
from tests.fixtures.attach_folder import _form, words
from tests.mirror.attached import WHY
from tests.mirror.refunds import Keeper, add

pytestmark = pytest.mark.system
COMMAND = "bin/retry-job <id>"
PROFILE = f"""
table = "work_item"
key = ["tenant_id", "operation_id"]
[read]
state = "CASE state WHEN 'unknown' THEN 'dead' ELSE state END"
claimable = "state = 'queued'"
fence = "fence"
lease_expires_at = "lease_expires_at"
updated_at = "updated_at"
tenant_id = "tenant_id"
operation_id = "operation_id"
why_not_requeue = '''
CASE WHEN operation_id ~ 'signed' AND NOT EXISTS (SELECT FROM work_item w WHERE w.operation_id = 'key') THEN
     'It is signed. Run it elsewhere.' WHEN operation_id = 'doomed' THEN 'No.' END'''
rerun_command = "'{COMMAND}'"
[write]
park = "state = 'unknown', lease_owner = NULL, lease_expires_at = NULL"
requeue = "state = 'queued'"
succeed = "state = 'succeeded'"
"""
OFFER = "I will run it elsewhere"


@pytest.fixture
def start(team, attach):
    def start(*operations, profile=PROFILE):
        add(team, "unknown", *operations)
        attached = attach(profile=profile)
        attached.let_settle()
        return attached

    return start


def delete(attached, *operations):
    attached.team.superuser.execute("DELETE FROM work_item WHERE operation_id = ANY (%s)", [list(operations)])
    attached.scan()


def cause_path(attached):
    (link,) = set(re.findall(r'href="(/causes/\?[^"#]*)', attached.ada.get("/").text))
    return html.unescape(link)


def test_it_is_offered_only_where_the_command_can_rerun_a_row_and_fencewatch_cannot(start):
    attached = start("plain", "signed", "doomed")
    steps = {}
    for job in attached.items():
        attached.deny(job)
        page = attached.ada.get(attached.page(job)).text
        steps[job] = (page.partition('next-action" name="act" id="act-')[2].partition('"')[0], "elsewhere" in page)
    assert steps == {"plain": ("redrive", False), "signed": ("run_elsewhere", True), "doomed": ("abandon", False)}


def test_it_needs_a_verdict_and_a_second_approver_and_then_the_row_leaves_without_an_alarm(start, team):
    attached = start("signed", "signed, pruned")
    api, path = api_of(add_person("olga", None)), f"items/{attached.digest('signed').hex()}"

    def refusal():
        seen = {name: api.get(path).json()[name] for name in ("state", "fence", "revision")}
        return problem(api.post(f"{path}/run-elsewhere", seen | {"reason": WHY}))[1]

    assert refusal() == "no_fresh_verdict"
    assert attached.send(attached.form("signed", "verdict"), verdict="did_not_happen+run_elsewhere").status_code == 303
    assert refusal() == "second_person_asked"
    assert COMMAND not in attached.text(attached.page("signed"))
    before = team.superuser.execute("SELECT xmin::text FROM work_item").fetchall()
    assert attached.agree().status_code == 303
    assert team.superuser.execute("SELECT xmin::text FROM work_item").fetchall() == before
    assert f"Run {COMMAND} now" in attached.text(attached.page("signed"))
    assert attached.entries("signed")[-1] == ("run_elsewhere", "applied")

    delete(attached, "signed", "signed, pruned")
    assert attached.alarms() == {"signed, pruned": "vanished"}


def test_a_job_that_nobody_runs_within_the_hour_needs_a_new_decision_and_raises_the_alarm(start):
    attached = start("signed")
    attached.deny("signed")
    attached.act("signed", "run_elsewhere")
    age_history(attached.ours, days=1)
    assert attached.form("signed", "run_elsewhere") is None
    assert "record what you find" in attached.text(attached.page("signed"))
    delete(attached, "signed")
    assert attached.alarms() == {"signed": "vanished"}


def test_a_job_that_has_failed_again_is_no_longer_left_to_the_command(start, team):
    attached = start("signed")
    attached.deny("signed")
    attached.act("signed", "run_elsewhere")
    team.superuser.execute("UPDATE work_item SET fence = fence + 1")
    attached.scan()
    assert (attached.alarms(), f"Run {COMMAND}" in attached.text(attached.page("signed"))) == ({}, False)
    delete(attached, "signed")
    assert attached.alarms() == {"signed": "vanished"}


def test_after_a_decline_no_verdict_is_suggested_that_would_prepare_it_again(start):
    attached = start("signed")
    attached.deny("signed")
    attached.send(attached.form("signed", "run_elsewhere"))
    attached.send(_form(attached.ben.get("/requests/").text, "/decline/"), attached.ben, reason="do not charge")
    attached.team.superuser.execute("UPDATE work_item SET fence = fence + 1")
    attached.scan()
    attached.let_settle()
    page = attached.text(attached.page("signed"))
    assert ("do not charge" in page, "record what you find" in page) == (True, False)


def test_a_job_stays_left_to_the_command_if_fencewatch_could_rerun_it_after_all(start, team):
    attached = start("signed")
    attached.deny("signed")
    attached.act("signed", "run_elsewhere")
    add(team, "queued", "key")
    attached.ours.execute("UPDATE mirrored_row SET relabel_at = relabel_at - interval '1 minute'")
    attached.scan()
    assert attached.ours.execute("SELECT FROM mirrored_row WHERE facts ? 'rerun_command'").rowcount == 0
    assert COMMAND in attached.text(attached.page("signed"))
    delete(attached, "signed")
    assert attached.alarms() == {}


@pytest.mark.parametrize("is_rejected", [False, True])
def test_approving_a_quarantined_job_leaves_it_to_the_command_too(start, is_rejected):
    attached = start("signed", profile=PROFILE.replace("[read]", '[read]\ninvalid_payload = "true"'))
    if is_rejected:
        attached.act("signed", "reject")
        attached.let_settle()
    assert attached.form("signed", "approve") is None
    attached.deny("signed")
    assert "This page then names your queue’s own command" in attached.text(attached.page("signed"))
    attached.act("signed", "approve")
    assert f"Run {COMMAND} now" in attached.text(attached.page("signed"))
    assert attached.entries("signed")[-1] == ("approve", "applied")
    delete(attached, "signed")
    assert (attached.items(), attached.alarms()) == ({"signed": "gone"}, {})


def test_a_role_that_may_not_run_a_job_again_may_not_run_it_elsewhere(start):
    attached = start("signed")
    attached.deny("signed")
    assert attached.form("signed", "run_elsewhere")
    call_command("permission", "revoke", "operator", "redrive", f"--reason={WHY}", stdout=io.StringIO())
    assert attached.form("signed", "run_elsewhere") is None


def test_the_last_lookup_stops_it_if_the_effect_has_arrived(start, provider, monkeypatch):
    monkeypatch.setattr(runner, "POLL_SECONDS", 0.02)
    monkeypatch.setattr("django.conf.settings.RECONCILE_EVERY_SECONDS", 0)
    attached = start(late := "ch_signed_1", unpaid := "ch_signed_2")
    monkeypatch.setattr(actions, "_pause", (keeper := Keeper(attached)).ask)
    keeper.ask()
    provider.refund(late)
    assert attached.send(attached.form(late, "run_elsewhere")).status_code == 303
    assert attached.agree().status_code == 409
    attached.act(unpaid, "run_elsewhere")
    keeper.ask()  # the schedule leaves it alone
    assert (attached.items()[late], COMMAND in attached.text(attached.page(unpaid))) == ("succeeded", True)


def test_a_cause_and_its_batch_offer_it_and_then_export_only_the_jobs_that_were_left(start, team):
    attached = start(*(jobs := ("signed_1", "signed_2", "signed_3")))
    attached.deny("signed_1")
    assert "I will run them elsewhere" in attached.text(cause_path(attached))
    page = attached.ada.post("/batches/new/", {"verb": "verdict", "item": [attached.digest(j).hex() for j in jobs]}).url
    preview = attached.ada.get(page)
    assert (OFFER in words(preview), "did_not_happen+redrive" in preview.text) == (True, False)
    assert attached.send(_form(preview.text, "/start/"), verdict="did_not_happen+run_elsewhere").status_code == 303
    assert attached.send(_form(attached.ben.get(page).text, "/agree/"), attached.ben).status_code == 303
    attached.run_batches(6)
    assert batches.standing(attached.ours, page.split("/")[2])[0] == "ended"
    add(team, "unknown", "signed_later", hours=0)
    attached.scan()
    for path in (page, cause_path(attached)):
        answer = attached.ada.get(path)
        (link,) = re.findall(r'href="([^"]*only=left[^"]*)"', answer.text)
        assert (COMMAND in words(answer), "ids of 3 items" in attached.text(html.unescape(link))) == (True, True)
    delete(attached, *jobs)
    assert ({attached.items()[job] for job in jobs}, attached.alarms()) == ({"gone"}, {})
