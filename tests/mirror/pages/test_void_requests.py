"""A request ends for good when its user loses access. Getting the access back revives nothing."""

from typing import Any

import pytest
from django.conf import settings

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.features.retention import erasures
from tests.factories import batches, failovers, oidc
from tests.factories.administrators import add_administrator, administer, let_end, tenant_digest
from tests.factories.links import just_signed_in
from tests.factories.people import add_person, signed_in
from tests.fixtures.attach_folder import WHY, _form, words
from tests.mirror.attached import Attached
from tests.mirror.queues import MAILS
from tests.mirror.team import Team

ROLES = [(role, None) for role in ("operator", "approver", "auditor", "administrator")]
# Two quarantined receipts, whose approval takes two people.
MORE = """INSERT INTO mails (id, type, status, attempts, last_error) VALUES
    (6, 'receipt', 'failed', 1, 'Invalid address'), (7, 'receipt', 'failed', 1, 'Invalid address')"""
ALL_KINDS = ["approve", "approve", "erase", "propose_lossless", "rule_request"]


class Requests:
    """Ada has sent a request of each kind, and Ben has their forms open. Sam administers."""

    def __init__(self, attached: Attached) -> None:
        assert attached.boss
        assert attached.ben
        self.attached, self.sam = attached, add_administrator("sam", None)
        self.ada, self.ben = attached.people["ada"], attached.people["ben"]
        attached.send(attached.form("6", "approve"))
        self.batch = attached.start_batch("approve", ["7"])
        attached.choose_rule("receipt", "one")
        (tenant,) = attached.ours.execute("SELECT tenant_id FROM work_item LIMIT 1").fetchone()
        with operator_context(self.ada.pk, writes=True):
            self.erasure: Any = erasures.preview(
                tenant_digest(tenant) or b"", None, key=settings.CONTEXT_KEY
            ).erasure_id
            assert erasures.start(self.erasure, reason="contract ended").outcome == "applied"
        self.failover = failovers.propose(self.ada).failover_id
        self.job_form = attached.agreement()
        self.rule_form = _form(attached.ben.get("/job-types/?type=receipt").text, "/rule/")

    def change_ada(self, change: str, *roles: tuple[str, None]) -> None:
        assert administer(self.sam, change, self.ada, *roles) == "applied"

    def agree_to_all(self) -> list[bool]:
        """Agree to each request as Ben, and return which agreements were applied."""
        applied = [
            self.attached.send(self.job_form, self.attached.ben).status_code == 303,
            batches.decide(self.ben, "agree_to_batch", self.batch).outcome == "applied",
            self.attached.send(self.rule_form, self.attached.ben, decision="agree").status_code == 303,
            failovers.confirm(self.ben, self.failover).outcome == "applied",
        ]
        with operator_context(self.ben.pk, writes=True):
            return [*applied, erasures.agree(self.erasure, reason="checked").outcome == "applied"]

    def ended(self) -> list[str]:
        """The actions of the requests whose end is in the audit log."""
        statement = "SELECT subject ->> 'for' FROM audit_entry WHERE verb = 'request_void' ORDER BY 1"
        return [verb for (verb,) in self.attached.ours.execute(statement)]


@pytest.fixture
def attached(team: Team, attach) -> Attached:
    (made := MAILS.attached(team, attach, MORE)).let_settle()
    # A failover to ask about. It comes first, because it would void the verdicts.
    made.ours.execute("CREATE OR REPLACE FUNCTION fencewatch.timeline() RETURNS bigint LANGUAGE sql RETURN 2")
    made.rule_out("6", "7")
    return made


@pytest.fixture
def requests(attached: Attached) -> Requests:
    return Requests(attached)


@pytest.mark.extended
def test_requests_outlast_the_loss_of_a_role_that_they_do_not_need(requests: Requests) -> None:
    add_membership(user_id=requests.ada.pk, tenant_id=None, role="viewer")
    requests.change_ada("take", ("viewer", None))
    assert (requests.ended(), requests.agree_to_all()) == ([], [True] * 5)


def test_closing_an_account_on_its_page_ends_its_requests_for_good(team: Team, attached, requests: Requests) -> None:
    address, sam = f"/people/{requests.ada.pk}/change/", just_signed_in(requests.sam)
    assert "Requests 0 to decide" not in attached.text("/", attached.ben)
    assert sam.post(address, {"change": "close", "reason": WHY}).status_code == 303
    assert "Requests 0 to decide" in attached.text("/", attached.ben)
    assert requests.ended() == ALL_KINDS
    assert sam.post(address, {"change": "reopen", "reason": WHY}).status_code == 303
    assert (requests.agree_to_all(), requests.ended()) == ([False] * 5, ALL_KINDS)
    attached.run_batches(3)
    assert team.run("SELECT DISTINCT status FROM mails WHERE id > 5").fetchall() == [("failed",)]
    assert "No longer valid" in attached.text("/requests/", attached.ben)
    assert "ada has lost access, so this batch was cancelled" in attached.text(
        f"/batches/{requests.batch}/", attached.ben
    )
    assert "Request ended by loss of access" in attached.text("/audit/", attached.ben)


@pytest.mark.extended
@pytest.mark.parametrize("loss", ["deactivated", "closed before the upgrade", "roles removed", "roles expired"])
def test_regained_access_revives_no_request(attached, requests: Requests, loss: str) -> None:
    deactivate = "UPDATE auth_user SET is_active = false WHERE username = 'ada'"  # as a host project or a shard does
    if loss == "deactivated":
        attached.ours.execute(deactivate)
    elif loss == "closed before the upgrade":
        attached.ours.execute(f"ALTER TABLE auth_user DISABLE TRIGGER void_requests_after; {deactivate}")
    elif loss == "roles removed":
        requests.change_ada("take", *ROLES)
    else:
        let_end(attached.ours, requests.ada)
    requests.change_ada(*(("give", *ROLES) if loss.startswith("roles") else ("reopen",)))
    assert (requests.agree_to_all(), requests.ended()) == ([False] * 5, ALL_KINDS)


@pytest.mark.extended
def test_an_account_that_was_closed_and_reopened_before_the_upgrade_has_no_requests(attached, requests) -> None:
    for moment in ("before", "after"):
        attached.ours.execute(f"ALTER TABLE auth_user DISABLE TRIGGER void_requests_{moment}")
    requests.change_ada("close")
    requests.change_ada("reopen")
    assert requests.agree_to_all() == [False] * 5


@pytest.mark.extended
def test_a_reopened_account_can_ask_again(team: Team, attached, requests: Requests) -> None:
    requests.change_ada("close")
    requests.change_ada("reopen")
    attached.ada = just_signed_in(requests.ada)
    attached.act("6", "approve")
    assert team.run("SELECT status FROM mails WHERE id = 6").fetchall() == [("queued",)]


@pytest.mark.extended
def test_closing_an_account_cancels_its_batch_that_was_agreed_to(team: Team, attached, requests: Requests) -> None:
    assert batches.decide(requests.ben, "agree_to_batch", requests.batch).outcome == "applied"
    requests.change_ada("close")
    requests.change_ada("reopen")
    attached.run_batches(3)
    assert batches.standing(attached.ours, requests.batch) == ("ended", "cancelled")
    assert team.run("SELECT status FROM mails WHERE id = 7").fetchall() == [("failed",)]


@pytest.mark.parametrize(("obstacle", "code"), [("role", "requester_may_no_longer"), ("job", "all_changed")])
def test_nobody_agrees_to_a_batch_that_would_run_nothing(attached, obstacle: str, code: str) -> None:
    assert attached.ben
    batch = attached.start_batch("approve", ["7"])
    form = _form(attached.ben.get(f"/batches/{batch}/").text, "/agree/")
    if obstacle == "role":
        let_end(attached.ours, attached.people["ada"])
    else:
        attached.act("7", "reject")
    answer = attached.send(form, attached.ben)
    assert answer.status_code == 422, words(answer)
    agreements = "SELECT outcome, outcome_reason FROM audit_entry WHERE verb = 'agree_to_batch'"
    assert attached.ours.execute(agreements).fetchall() == [("refused", code)]


def endings(attached: Attached) -> list[str | None]:
    return [ended for (ended,) in attached.ours.execute("SELECT ended_as FROM second_person_request")]


def test_a_promotion_at_single_sign_on_keeps_a_request_and_a_demotion_ends_it(team: Team, attach) -> None:
    team.add("unknown")
    attached = attach()
    attached.let_settle()
    with oidc.running() as provider, provider.settings():
        oidc.command("group", "add", "ops", "operator", "--tenant", "acme")
        oidc.command("group", "add", "leads", "operator", "--all-tenants")
        oidc.command("group", "add", "guests", "viewer", "--all-tenants")
        provider.put("olga", "ops")
        olga = provider.browser("olga")
        attached.send(attached.form("unknown-1", "verdict", olga), olga, verdict="did_not_happen+redrive")
        for group, ended in (("leads", None), ("guests", "void")):
            provider.put("olga", group)
            provider.browser("olga")
            assert endings(attached) == [ended]


def test_a_further_role_keeps_an_approvers_request_for_a_verdict(team: Team, attach) -> None:
    team.add("quarantined")
    team.run("UPDATE work_item SET fence = 1, attempts = 1")
    attached = attach()
    attached.declare('[job_types.payout]\nsecond_person = ["verdict"]\n')
    attached.let_settle()
    cleo = signed_in(user := add_person("cleo", "acme", role="approver"))
    attached.send(attached.form("quarantined-1", "verdict", cleo), cleo, verdict="happened", evidence="the statement")
    add_membership(user_id=user.pk, tenant_id="acme", role="viewer")
    assert endings(attached) == [None]
