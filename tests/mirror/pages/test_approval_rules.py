"""A team chooses how many people decide about a job type, and nobody loosens that alone once the team has had two."""

import random
import re

import pytest
from django.contrib.auth import get_user_model

from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.features.alerting.notifications.notifier import rule_changes
from fencewatch.workitems.features.foreign import job_types
from tests.factories import batches
from tests.factories.administrators import administer, let_end
from tests.factories.links import confirm, invite, invited, just_signed_in, reset_password
from tests.factories.people import add_person, signed_in
from tests.fixtures.attach_folder import _form, words
from tests.mirror.attached import Attached
from tests.mirror.queues import MAILS
from tests.mirror.team import Team

MORE = """INSERT INTO mails (id, type, status, attempts, last_error) VALUES
    (6, 'payout', 'failed', 4, 'TypeError: x'), (7, 'receipt', 'failed', 1, 'Invalid address')"""
LOOKUP = """
[job_types.receipt.reconcile]
url = "http://127.0.0.1:9/mails/{operation_id}"
happened = ["sent"]
unique_across_tenants = true
"""


@pytest.fixture
def attached(team: Team, attach) -> Attached:
    """Row 4 is a dead receipt, 6 a dead payout, and 7 a quarantined receipt."""
    (made := MAILS.attached(team, attach, MORE)).let_settle()
    return made


def queued(team: Team) -> list[int]:
    return [row for (row,) in team.run("SELECT id FROM mails WHERE status = 'queued' AND id > 1 ORDER BY 1")]


def rule_entries(attached: Attached) -> list[tuple]:
    statement = (
        "SELECT verb, coalesce(outcome_reason, outcome) FROM audit_entry WHERE verb LIKE 'rule%' ORDER BY entry_id"
    )
    return attached.ours.execute(statement).fetchall()


def test_a_lone_user_is_led_from_an_item_to_the_rule_and_back_and_runs_it_again(team: Team, attached) -> None:
    page = attached.boss.get(attached.page("4")).text
    assert "add a user" not in page
    (link,) = re.findall(r'id="no-approver".*?href="([^"#]+)#rule"', page)
    form = _form(attached.ada.get(link.replace("&amp;", "&")).text, "/rule/")
    assert attached.send(form, rule="harmless").url == attached.page("4")
    attached.act("4", "redrive")
    assert (queued(team), attached.form("6", "redrive")) == ([4], None)
    subject = "SELECT subject ->> 'approval_rule', subject -> 'safe_to_repeat' FROM audit_entry WHERE verb = 'redrive'"
    assert attached.ours.execute(subject).fetchall() == [("harmless", True)]
    assert "Approval rule loosened" in attached.text("/audit/?kind=overrides&job_type=receipt")
    (line,) = rule_changes()
    assert re.search("rule of receipt was loosened .* harmless. One administrator decided alone", line.text)


def test_a_new_installation_asks_once_and_one_person_then_needs_only_a_verdict(team: Team, attached) -> None:
    assert "first-rule" not in attached.ada.get("/").text, "an operator could not answer"
    assert attached.send(_form(attached.boss.get("/").text, "/rule/"), rule="one").url == "/"
    assert "first-rule" not in attached.ada.get("/").text
    assert attached.form("6", "redrive") is None
    attached.act("6", "verdict", verdict="did_not_happen+redrive", worker_exited="yes")
    attached.act("7", "verdict", verdict="did_not_happen+approve")
    assert (queued(team), attached.ours.execute("SELECT FROM second_person_request").rowcount) == ([6, 7], 0)


def test_answering_two_people_ends_the_question_and_changes_nothing(attached) -> None:
    attached.send(_form(attached.boss.get("/").text, "/rule/"), rule="two")
    assert ("first-rule" in attached.ada.get("/").text, attached.rule("receipt"), rule_changes()) == (False, "two", [])


def test_a_second_approver_must_agree_and_is_told(attached) -> None:
    ben = attached.ben
    assert attached.choose_rule("receipt", "one").status_code == 303
    assert (attached.rule("receipt"), attached.decide_rule("receipt", attached.ada).status_code) == ("two", 422)
    assert "receipt: one person decides" in attached.text("/requests/", ben)
    assert "1 to decide" in attached.text("/", ben)
    assert "a request to loosen" in rule_changes()[0].text
    assert attached.send(_form(ben.get("/job-types/?type=receipt").text, "/rule/"), ben, decision="agree").url
    assert (attached.rule("receipt"), attached.rule("payout")) == ("one", "two")
    assert rule_entries(attached) == [
        ("rule_request", "applied"),
        ("rule_loosen", "own_request"),
        ("rule_loosen", "applied"),
    ]
    assert "requested by ada approved by ben" in attached.text("/audit/?verb=rule_loosen").replace("adaapp", "ada app")


@pytest.mark.parametrize("end", ["declined", "tightened", "expired", "demoted"])
def test_a_request_that_has_ended_cannot_be_agreed_to(attached, end: str) -> None:
    assert attached.ben
    attached.choose_rule("receipt", "harmless")
    form = _form(attached.ben.get("/job-types/?type=receipt").text, "/rule/")
    if end == "declined":
        attached.decide_rule("receipt", attached.ben, "decline")
    elif end == "tightened":
        attached.choose_rule("receipt", "two", attached.ben)
    elif end == "expired":
        with attached.ours.transaction():
            attached.ours.execute("SET LOCAL session_replication_role = replica")
            attached.ours.execute("ALTER TABLE audit_entry DISABLE TRIGGER ALL")
            attached.ours.execute("UPDATE audit_entry SET at = at - interval '25 hours' WHERE verb = 'rule_request'")
    else:
        attached.ours.execute("DELETE FROM membership WHERE role = 'administrator'")
    assert (attached.send(form, attached.ben, decision="agree").status_code, attached.rule("receipt")) == (409, "two")


def test_only_a_role_in_all_tenants_changes_a_rule_and_only_an_administrator_loosens_it(attached) -> None:
    attached.loosen("receipt", "one")
    tenants_own = attached.person("tina", "acme")
    add_membership(user_id=attached.people["tina"].pk, tenant_id="acme", role="administrator")
    viewer = signed_in(add_person("vic", None, role="viewer"))
    attached.choose_rule("payout", "one")
    for client in (tenants_own, viewer):
        assert "/job-types/rule/" not in client.get("/job-types/?type=receipt").text
        tries = [attached.choose_rule(name, rule, client) for name in ("receipt", "") for rule in ("two", "harmless")]
        tries += [attached.decide_rule("payout", client, decision) for decision in ("agree", "decline")]
        assert {one.status_code for one in tries} <= {403, 422}
    assert "payout" not in attached.text("/requests/", tenants_own)
    assert "Only an administrator" in words(attached.choose_rule("receipt", "harmless", attached.ben))
    assert (attached.rule("receipt"), attached.rule("payout")) == ("one", "two")
    assert attached.choose_rule("receipt", "two", attached.ben, reason="").status_code == 303
    assert attached.rule("receipt") == "two"


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in (1, 2, 3))])
def test_no_changes_to_users_let_one_person_loosen_the_rule_of_a_team_that_has_had_two(attached, seed: int) -> None:
    """Ada holds her own account, those that she invites, and Ben's once she has reset its password."""
    assert attached.boss
    assert attached.ben
    ada, ben, chance = attached.people["ada"], attached.people["ben"], random.Random(seed)
    roles, held = [(role, None) for role in ("operator", "approver", "auditor", "administrator")], [ada]

    def add_puppet(by) -> None:
        held.append(invited(by, f"puppet{len(held)}", None, role=[role for role, _ in roles]))

    def reset(by) -> None:
        reset_password(by, ben)
        held.append(ben)

    steps = [
        add_puppet,
        add_puppet,
        reset,
        lambda by: administer(by, "take", ben, *roles),
        lambda by: administer(by, "give", ben, *roles),
        lambda by: let_end(attached.ours, ben),
        lambda by: confirm(by, held[-1]),
        lambda by: just_signed_in(by).post(f"/people/{ben.pk}/email/", {"email": "ada@example.com", "reason": "typo"}),
        lambda by: get_user_model().objects.filter(pk=ben.pk).update(username=f"former{seed}"),
    ]
    chance.shuffle(steps)
    for step in [*steps, lambda by: administer(by, "close", ben), lambda by: administer(held[-1], "close", ada)]:
        step(ada)
        clients = [just_signed_in(user) for user in held if get_user_model().objects.get(pk=user.pk).is_active]
        for asker in clients:
            attached.choose_rule(name := chance.choice(["receipt", ""]), "one", asker)
            for approver in clients if ("rule_request", "applied") in rule_entries(attached) else ():
                attached.ours.execute("INSERT INTO approval_rule VALUES (%s) ON CONFLICT DO NOTHING", [name])
                attached.decide_rule(name, approver)
            assert attached.rule("receipt") == "two"
    assert {("rule_request", "applied"), ("rule_loosen", "own_request")} <= set(rule_entries(attached))


def test_an_invited_account_that_could_never_approve_leaves_the_choice_to_the_one_user(attached) -> None:
    assert attached.boss
    invited(attached.people["ada"], "noor", None, role="auditor")
    invite(attached.people["ada"], None)  # for an operator, who has not accepted it
    add_person("vic", None, role="viewer")
    attached.loosen("receipt", "one")
    assert attached.rule("receipt") == "one"


def test_tightening_stops_the_forms_and_batches_that_rested_on_the_looser_rule(team: Team, attached) -> None:
    attached.loosen("receipt", "harmless")
    attached.loosen("payout", "harmless")
    form, batch, other = attached.form("4", "redrive"), *(attached.start_batch("redrive", [one]) for one in "46")
    assert attached.ours.execute("SELECT DISTINCT per_second FROM batch").fetchall() == [(10_000,)]
    attached.choose_rule("receipt", "one")
    assert attached.send(form).status_code == 422
    attached.run_batches(3)
    assert (queued(team), batches.standing(attached.ours, other)[0]) == ([6], "running")
    assert "An approval rule has changed, so this batch was cancelled" in attached.text(f"/batches/{batch}/")


def test_loosening_ends_a_request_that_waited_for_nobody(team: Team, attached) -> None:
    assert attached.boss
    attached.send(attached.form("4", "verdict"), verdict="did_not_happen+redrive", worker_exited="yes")
    assert "Choose how many people decide about receipt" in attached.text("/requests/")
    attached.loosen("receipt", "one")
    attached.act("4", "redrive")
    assert queued(team) == [4]


def test_a_batch_that_would_wait_for_nobody_leads_to_the_rule(attached) -> None:
    page = attached.boss.post("/batches/new/", {"verb": "verdict", "item": attached.digest("4").hex()}).url
    assert "Nobody else can agree. Choose how many people decide about receipt" in attached.text(page)
    assert attached.ben
    assert "Nobody else" not in attached.text(page) + attached.text(attached.page("4"))


@pytest.mark.parametrize("line", ['target = "unprotected"', "second_person = []"])
def test_a_written_target_or_second_person_overrides_the_choice(attached, line: str) -> None:
    attached.loosen("receipt", "harmless")
    attached.loosen("", "one")
    attached.declare("[job_types.receipt]\nsettle_time = '1m'")
    assert attached.form("4", "redrive")
    declared = attached.declare(f"[job_types.receipt]\nsettle_time = '1m'\n{line}")
    assert (attached.form("4", "redrive"), job_types.has_stored_rules(declared)) == (None, True)
    attached.deny("4")
    assert "/request/" in attached.form("4", "redrive")[0]
    attached.choose_rule("receipt", "two")
    assert "overrides the choice" in words(attached.choose_rule("receipt", "one"))


def test_a_job_type_with_a_lookup_and_the_default_are_never_harmless(attached) -> None:
    attached.loosen("receipt", "harmless")
    attached.declare(LOOKUP)
    assert (attached.rule("receipt"), attached.form("4", "redrive")) == ("two", None)
    for name in ("receipt", "", "legacy", "absent"):
        assert attached.choose_rule(name, "harmless").status_code == 422
    assert {because for _, because in rule_entries(attached)[2:]} == {"has_lookup", "not_one_job_type", "has_no_rule"}


@pytest.mark.parametrize("file", [LOOKUP, '[job_types.receipt]\ntarget = "unprotected"'], ids=["lookup", "target"])
def test_a_rule_that_a_file_has_overridden_does_not_come_back_without_the_file(attached, file: str) -> None:
    attached.loosen("receipt", "harmless")
    attached.declare(file)
    attached.declare("[job_types.payout]\nsettle_time = '1m'")
    assert (attached.rule("receipt"), rule_entries(attached)[1:]) == ("two", [("rule_tighten", "applied")])


def test_a_user_whose_colleague_has_left_is_told_that_nobody_could_agree(attached) -> None:
    assert attached.ben
    attached.ours.execute("DELETE FROM membership WHERE user_id = %s", [attached.people["ben"].pk])
    attached.send(_form(attached.boss.get("/").text, "/rule/"), rule="one")
    assert "A second approver must agree. Nobody could agree" in attached.text()
