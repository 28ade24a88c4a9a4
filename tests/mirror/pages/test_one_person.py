"""Whatever one administrator does to accounts on the pages, they approve no request of theirs and loosen no team's rule."""

from collections.abc import Callable
from typing import Any

import pytest
from django.contrib.auth import get_user_model

from tests.factories import batches, second_factor, second_person
from tests.factories.administrators import LATER, administer, let_end
from tests.factories.links import confirm, invite, invited, just_signed_in, reset_password, use, user_command, works
from tests.factories.people import new_token
from tests.fixtures.attach_folder import _form
from tests.mirror.attached import Attached
from tests.mirror.queues import MAILS
from tests.mirror.team import Team

ROLES = ["operator", "approver", "auditor", "administrator"]
EVERYWHERE = [(role, None) for role in ROLES]
# Two quarantined receipts, whose approval takes two people.
MORE = """INSERT INTO mails (id, type, status, attempts, last_error) VALUES
    (6, 'receipt', 'failed', 1, 'Invalid address'), (7, 'receipt', 'failed', 1, 'Invalid address')"""


class Office:
    """Ada administers, and has invited Ben. `held` has the accounts in which she can sign in."""

    def __init__(self, attached: Attached) -> None:
        assert attached.boss
        self.attached, self.ada = attached, attached.people["ada"]
        self.ben = invited(self.ada, "ben", None, role=ROLES)
        self.held = [self.ada]

    def confirm_ben(self) -> None:
        user_command("confirm", "ben", "--reason", "saw him choose his password")

    def invite(self, by: Any) -> Any:
        self.held.append(invited(by, f"puppet{len(self.held)}", None, role=ROLES))
        return self.held[-1]

    def take_over_ben(self) -> None:
        reset_password(self.ada, self.ben)
        self.held.append(self.ben)

    def hand_ben_back(self) -> None:
        """Send Ben a password link. He then holds his account, and is rightly confirmed."""
        reset_password(self.ada, self.ben)
        self.held.remove(self.ben)
        self.confirm_ben()

    def change_ben(self, change: str, *roles: tuple[str, None], **more: Any) -> None:
        assert administer(self.ada, change, self.ben, *roles, **more) == "applied"

    def try_everything(self) -> None:
        """Confirm, ask and agree with each pair of Ada's accounts."""
        held = list(get_user_model().objects.filter(pk__in=[user.pk for user in self.held], is_active=True))
        for by in held:
            for user in held:
                confirm(by, user)
        for asker in held:
            self._try_to_approve(asker, held)
        for asker in held:
            assert self.attached.choose_rule("receipt", "one", just_signed_in(asker)).status_code == 303
            for approver in held:
                self.attached.decide_rule("receipt", just_signed_in(approver))
            assert self.attached.rule("receipt") == "two", asker
            self.attached.decide_rule("receipt", just_signed_in(asker), "decline")

    def _try_to_approve(self, asker: Any, held: list[Any]) -> None:
        client = just_signed_in(asker)
        assert self.attached.send(self.attached.form("6", "approve", client), client).status_code == 303
        request = second_person.newest_request(self.attached.ours)
        batch = batches.preview(asker, "approve", [self.attached.digest("7")])
        batches.start(asker, batch)
        for approver in held:
            answers = (
                second_person.decide(approver, request),
                batches.decide(approver, "agree_to_batch", batch),
                batches.decide_by_token(new_token(approver), "agree_to_batch", batch),
            )
            assert {answer.outcome for answer in answers} == {"refused"}, (asker, approver)
        assert second_person.decide(asker, request, "withdraw").outcome == "applied"


@pytest.fixture
def office(team: Team, attach) -> Office:
    (attached := MAILS.attached(team, attach, MORE)).let_settle()
    attached.rule_out("6", "7")
    return Office(attached)


def leaves_the_invitee_unconfirmed(office: Office) -> None:
    assert office.ben.last_login


def closes_the_unconfirmed_invitee(office: Office) -> None:
    office.change_ben("close")


def uses_a_chain_of_invitations(office: Office) -> None:
    office.invite(office.invite(office.ada))


def resets_the_password(office: Office) -> None:
    office.confirm_ben()
    office.take_over_ben()


def resets_the_second_factor_and_the_password(office: Office) -> None:
    office.confirm_ben()
    with pytest.MonkeyPatch.context() as patch:
        second_factor.set_clock(patch)
        second_factor.set_up(office.ben)
    assert just_signed_in(office.ada).post(f"/people/{office.ben.pk}/second-factor/", {"reason": "lost"}).url
    office.take_over_ben()


def closes_resets_and_reopens(office: Office) -> None:
    office.confirm_ben()
    office.change_ben("close")
    office.try_everything()
    office.change_ben("reopen")
    office.take_over_ben()


def takes_the_roles_away(office: Office) -> None:
    office.change_ben("take", *EVERYWHERE)


def lets_the_roles_expire(office: Office) -> None:
    office.change_ben("end", *EVERYWHERE, until=LATER)
    let_end(office.attached.ours, office.ben)
    office.attached.ours.execute("SELECT forget_rights(100)")


def closes_every_account_but_a_new_one(office: Office) -> None:
    puppet = office.invite(office.ada)
    assert [administer(puppet, "close", user) for user in (office.ben, office.ada)] == ["applied"] * 2


def invites_as_the_colleague_and_hands_the_account_back(office: Office) -> None:
    office.take_over_ben()
    office.invite(office.ben)
    office.invite(office.ben)
    office.hand_ben_back()


def keeps_invitations_made_as_the_colleague(office: Office) -> None:
    office.take_over_ben()
    links = [invite(office.ben, None, role=ROLES) for _ in range(2)]
    assert all(map(works, links))
    office.hand_ben_back()
    for number, link in enumerate(links):
        if works(link):
            use(link, f"late{number}")
            office.held.append(get_user_model().objects.get(username=f"late{number}"))


FURTHER_CASES = (
    closes_the_unconfirmed_invitee,
    uses_a_chain_of_invitations,
    resets_the_password,
    resets_the_second_factor_and_the_password,
    closes_resets_and_reopens,
    takes_the_roles_away,
    lets_the_roles_expire,
    closes_every_account_but_a_new_one,
    invites_as_the_colleague_and_hands_the_account_back,
    keeps_invitations_made_as_the_colleague,
)


@pytest.mark.parametrize(
    "steps", [leaves_the_invitee_unconfirmed, *(pytest.param(one, marks=pytest.mark.extended) for one in FURTHER_CASES)]
)
def test_one_administrator_neither_approves_their_own_request_nor_loosens_the_rule(
    office: Office, steps: Callable[[Office], None]
) -> None:
    steps(office)
    office.try_everything()


def test_a_team_of_two_is_told_how_to_confirm_the_colleague_who_can_then_agree(office: Office) -> None:
    attached, command = office.attached, "fencewatch user confirm ben"
    attached.send(_form(attached.ada.get("/").text, "/rule/"), rule="one")
    pages = ("/", "/job-types/", "/people/", "/people/confirm/", f"/people/{office.ben.pk}/")
    assert [page for page in pages if command not in attached.text(page)] == []
    assert attached.rule("receipt") == "two"
    office.confirm_ben()
    assert [page for page in pages if command in attached.text(page)] == []
    assert attached.decide_rule("", just_signed_in(office.ben)).status_code == 303
    assert attached.rule("receipt") == "one"
