"""The warning that a team cannot approve, compared with real approvals, and the commands that it prints."""

import io
import shlex
from collections.abc import Callable
from typing import Any

import pytest
from django.contrib.auth import get_user_model
from django.core.management import call_command

from fencewatch.workitems.db.tenancy import add_to_team, label_tenant, set_strict_teams
from fencewatch.workitems.features.accounts.team_shortfalls import shortfalls
from fencewatch.workitems.features.readiness.doctor.installation import CHECKS, run_checks
from tests.factories.administrators import add_administrator, let_end
from tests.factories.links import just_signed_in
from tests.factories.people import add_person, signed_in
from tests.fixtures.attach_folder import _form, words
from tests.mirror.attached import Attached
from tests.mirror.libraries.oban import ElixirOban

PROFILE = """
extends = "oban"
[read]
tenant_id = "args->>'shop'"
job_type = "'pay'"
invalid_payload = "true"
"""
LABELS = {"north": "North Books", "south": "South Toys"}
ONLY_CLEO = "cannot approve the payloads of pay in North Books. An approval takes two of its members, and only cleo may"


class Billing:
    """The team of the job type `pay`, which has quarantined jobs in two tenants. Ada approves outside the team."""

    def __init__(self, attached: Attached, jobs: dict[str, list[str]]) -> None:
        self.attached, self.jobs = attached, jobs

    def join(self, name: str, *tenants: str | None, role: str = "approver") -> Any:
        add_to_team(user_id=(user := add_person(name, *tenants, role=role)).pk, team="billing")
        return user

    def pair(self) -> Any:
        """Add two members who can approve in the north, and return the second."""
        self.join("cleo", "north")
        return self.join("dan", "north")

    def tie(self, user: Any, kind: str, by: Any) -> None:
        sql = "INSERT INTO account_tie (user_id, kind, by_user, is_legacy) VALUES (%s, %s, %s, false)"
        self.attached.ours.execute(sql, [user.pk, kind, by.pk])

    def gets_approved(self, tenant: str, *, by_members: bool = False) -> bool:
        """Let each user ask for an approval on the pages, and each other one agree. Return whether a job was queued."""
        sql = "SELECT user_id FROM team_member" if by_members else "SELECT id FROM auth_user"
        ids = [user_id for (user_id,) in self.attached.ours.execute(sql)]
        clients = [signed_in(user) for user in get_user_model().objects.filter(pk__in=ids, is_active=True)]
        self.attached.let_settle()
        for client in clients:
            page = client.get(self.attached.page(self.jobs[tenant][-1])).text
            if form := _form(page, "/approve/") or ("did_not_happen+approve" in page and _form(page, "/verdict/")):
                job = self.jobs[tenant].pop()
                self.attached.send(form, client, verdict="did_not_happen+approve")
                for other in clients:
                    if agreement := _form(other.get("/requests/").text, "/agree/"):
                        self.attached.send(agreement, other)
                if self.attached.items()[job] == "queued":
                    return True
                if withdrawal := _form(client.get("/requests/").text, "/withdraw/"):
                    self.attached.send(withdrawal, client)
        return False


@pytest.fixture
def billing(team, tmp_path, attach):
    with ElixirOban.installed(team, tmp_path) as queue:
        jobs = {tenant: [queue.enqueue({"shop": tenant}) for _ in range(5)] for tenant in LABELS}
        team.superuser.execute(
            "UPDATE oban_jobs SET state = 'discarded', attempt = 1, discarded_at = timezone('UTC', now()),"
            " errors = %s::jsonb[]",
            [['{"attempt": 1, "error": "** (Shop.ValidationError) no amount"}']],
        )
        attached = attach(profile=PROFILE)
        attached.declare('[job_types.pay]\nproducer_team = "billing"\n')
        for tenant, label in LABELS.items():
            label_tenant(tenant_id=tenant, label=label)
        assert attached.boss
        yield Billing(attached, jobs)


def run(line: str) -> str:
    """Run a command, and return its warnings."""
    call_command(*shlex.split(line), stdout=io.StringIO(), stderr=(errors := io.StringIO()))
    return errors.getvalue()


def doctor() -> list[Any]:
    return [finding for _, finding in run_checks([check for check in CHECKS if check.name == "teams"])]


def one_decides(team: Billing) -> None:
    team.attached.loosen("pay", "one")
    team.join("cleo", "north")


def file_overrides_rule(team: Billing) -> None:
    one_decides(team)
    team.attached.declare('[job_types.pay]\nproducer_team = "billing"\nsecond_person = ["approve"]\n')


def invited(team: Billing) -> None:
    team.tie(team.pair(), "invitation", team.attached.people["ada"])


def confirmed_by_the_other(team: Billing) -> None:
    cleo, dan = team.join("cleo", "north"), team.join("dan", "north")
    team.tie(dan, "invitation", team.attached.people["ada"])
    team.tie(dan, "confirmed", cleo)


def one_address(team: Billing) -> None:
    team.pair()
    team.attached.ours.execute("UPDATE auth_user SET email = 'cleo@example.com' WHERE username IN ('cleo', 'dan')")


def closed(team: Billing) -> None:
    team.attached.ours.execute("UPDATE auth_user SET is_active = false WHERE id = %s", [team.pair().pk])


def lapsed(team: Billing) -> None:
    let_end(team.attached.ours, dan := team.pair())
    team.attached.ours.execute("UPDATE membership SET from_group = 'devs' WHERE user_id = %s", [dan.pk])


def strict(team: Billing) -> None:
    team.pair()
    set_strict_teams(is_strict=True)


def case(name: str, arrange: Callable[[Billing], object], *stuck: str, is_long: bool = False) -> Any:
    return pytest.param(arrange, set(stuck), id=name, marks=[pytest.mark.long] if is_long else [])


@pytest.mark.parametrize(
    ("arrange", "stuck"),
    [
        case("one member", lambda team: team.join("cleo", "north"), "north"),
        case("one member where one decides", one_decides),
        case("each in another tenant", lambda team: (team.join("cleo", "north"), team.join("dan", "south")), *LABELS),
        case("an invited member", invited, "north"),
        case("two members", Billing.pair, is_long=True),
        case("one of all tenants", lambda team: team.join("cleo", None), *LABELS, is_long=True),
        case(
            "one of all tenants and one of the north",
            lambda team: (team.join("cleo", None), team.join("dan", "north")),
            "south",
            is_long=True,
        ),
        case(
            "a member without the role",
            lambda team: (team.join("cleo", "north"), team.join("dan", "north", role="operator")),
            "north",
            is_long=True,
        ),
        case("a file that overrides the rule", file_overrides_rule, "north", is_long=True),
        case("confirmed only by the other member", confirmed_by_the_other, "north", is_long=True),
        case("one address", one_address, "north", is_long=True),
        case("a closed account", closed, "north", is_long=True),
        case(
            "an ended place",
            lambda team: let_end(team.attached.ours, team.pair(), "team_member"),
            "north",
            is_long=True,
        ),
        case("a lapsed role", lapsed, "north", is_long=True),
        case("strict mode", strict, "south", is_long=True),
    ],
)
def test_the_warning_names_the_tenants_in_which_no_approval_succeeds_and_its_commands_mend_that(
    billing: Billing, arrange: Callable[[Billing], object], stuck: set[str]
) -> None:
    arrange(billing)
    add_person("ben", None, role="approver")
    for name in ("eve", "fay"):
        add_person(name)

    found = shortfalls()
    assert {label for one in found for _, label in one.tenants} == {LABELS[tenant] for tenant in stuck}
    assert {tenant for tenant in LABELS if not billing.gets_approved(tenant)} == stuck

    for command in (command for one in found for command in one.commands):
        run(command.removeprefix("fencewatch ").replace("OTHER_NAME", "fay").replace("NAME", "eve"))
    assert shortfalls() == []
    assert {tenant for tenant in stuck if billing.gets_approved(tenant, by_members=True)} == stuck


def test_commands_and_doctor_warn_until_the_team_can_approve(billing: Billing) -> None:
    run("member add cleo dan viewer --tenant north --new")
    assert "None of its members has a role that may approve" in run("team add cleo billing")
    assert ONLY_CLEO in run("member add cleo approver --tenant north")
    assert "fencewatch member add dan approver --tenant tn_" in run("team add dan billing")
    assert ONLY_CLEO in run("team list")
    (finding,) = doctor()
    assert (finding.mark, ONLY_CLEO in finding.says) == ("WRONG", True)

    assert run(finding.run.removeprefix("fencewatch ")) == ""
    assert [finding.mark for finding in doctor()] == ["ok"]
    assert ONLY_CLEO in run("team remove dan billing --dry-run")
    assert shortfalls() == []


def test_doctor_only_notes_rights_that_return_at_the_next_sign_in(billing: Billing) -> None:
    lapsed(billing)
    (finding,) = doctor()
    assert (finding.mark, "The rights of dan return at the next sign-in" in finding.says) == ("note", True)


def test_pages_warn_administrators_only_of_their_own_tenants_and_accounts(billing: Billing) -> None:
    cleo, ada = add_person("cleo", "north", role="approver"), just_signed_in(billing.attached.people["ada"])
    question = ada.post(f"/people/{cleo.pk}/change/", {"change": "give", "team": "billing", "reason": "joins"})
    assert f"After this change: The team “billing” {ONLY_CLEO}" in words(question)

    add_to_team(user_id=cleo.pk, team="billing")
    for path in ("/people/", f"/people/{cleo.pk}/", "/people/invitations/", "/job-types/?type=pay"):
        assert ONLY_CLEO in billing.attached.text(path, ada), path
    assert "cannot approve" not in billing.attached.text("/job-types/?type=pay", signed_in(cleo))

    billing.join("dan", "south")
    of_south = billing.attached.text("/people/", signed_in(add_administrator("sam", "south")))
    assert "in South Toys. An approval takes two of its members, and only dan may" in of_south
    assert [name for name in ("North Books", "cleo") if name in of_south] == []
