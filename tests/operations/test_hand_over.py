"""A user assigns a cause to a colleague who may act on it, and the keeper notifies the colleague and the team."""

import email
import email.policy
from collections.abc import Iterator
from typing import Any
from uuid import uuid4

import pytest
from django.test import override_settings

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.features.alerting.notifications.channels import Channel, send
from fencewatch.workitems.features.alerting.notifications.hand_overs import notify_assignees
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.operations.causes import assign, leave, take
from fencewatch.workitems.queries.overview.cause_history import Assignment, assignees
from fencewatch.workitems.queries.overview.overview import overview
from fencewatch.workitems.states import State
from tests.factories.items import JOB_TYPE, add_job_type, guard_off, make_item, quarantine, row
from tests.factories.notice_receivers import Mailbox, mail_server, webhook
from tests.factories.people import add_person

UNKNOWN = {"state": "unknown", "because": "", "fault": ""}
CANARY = "canary-order-4711"


@pytest.fixture
def north(tenants: tuple[str, str]) -> str:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0], CANARY)
    return tenants[0]


@pytest.fixture
def ada(north: str) -> Any:
    return add_person("ada", north)


@pytest.fixture
def otto(north: str, superuser: Any) -> Any:
    person = add_person("otto", north)
    superuser.execute("UPDATE auth_user SET email = 'otto@example.org' WHERE id = %s", [person.pk])
    return person


@pytest.fixture
def box() -> Iterator[Mailbox]:
    with mail_server() as started:
        yield started


def hand_over(giver: Any, to: Any, note: str = "", **cause: str) -> ActionResult:
    with operator_context(giver.pk, writes=True):
        return assign(JOB_TYPE, **UNKNOWN | cause, assignee=str(getattr(to, "pk", to)), note=note, token=uuid4())


def marks(reader: Any) -> list[Assignment]:
    with operator_context(reader.pk) as person:
        return [mark for cause in overview(person.scope).causes for mark in cause.marks if not mark.is_replaced]


def offered(giver: Any, *key: str) -> set[int]:
    with operator_context(giver.pk):
        return set(assignees((key[0], JOB_TYPE, key[1], key[2]) if key else ("unknown", JOB_TYPE, "", "")).people)


def channel(name: str, url: str, **more: Any) -> Channel:
    return Channel(**{"name": name, "urls": (url,), "states": ("unknown",), **more})


def tell(*channels: Channel) -> int:
    return notify_assignees(channels, using="keeper", sending=send)


def make_due(superuser: Any) -> None:
    superuser.execute("UPDATE taken_cause SET notify_at = notify_at - interval '2 minutes'")


def test_the_colleague_has_it_at_once_and_can_give_it_back(ada: Any, otto: Any, superuser: Any) -> None:
    assert hand_over(ada, otto, "The desk answers at eight").outcome == "applied"
    (mark,) = marks(otto)
    assert (mark.person, mark.assigned_by, mark.note) == (otto.pk, ada.pk, "The desk answers at eight")
    assert marks(add_person("omar", None))[0].is_whole, "no other tenant has such items"
    entry = superuser.execute("SELECT actor, outcome, subject FROM audit_entry WHERE verb = 'assign'").fetchall()
    assert entry == [(ada.pk, "applied", {"of": JOB_TYPE, "state": "unknown", "because": "", "user_id": otto.pk})]
    with operator_context(otto.pk, writes=True):
        assert take(JOB_TYPE, **UNKNOWN, note="On it", later=0, token=uuid4()).outcome == "applied"
        assert leave(JOB_TYPE, **UNKNOWN, token=uuid4()).outcome == "applied"
    assert marks(ada) == []


def test_only_who_may_act_in_every_tenant_of_the_cause_is_offered_or_accepted(
    ada: Any, otto: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    make_item(State.UNKNOWN, tenants[1])
    eve, omar, both = add_person("eve", tenants[1]), add_person("omar", None), add_person("both", *tenants)
    pia, gone = add_person("pia", tenants[0], role="approver"), add_person("gone", tenants[0])
    add_membership(user_id=eve.pk, tenant_id=tenants[0], role="viewer")
    superuser.execute("UPDATE auth_user SET is_active = false WHERE id = %s", [gone.pk])
    assert offered(ada) == {otto.pk, omar.pk, both.pk}
    assert offered(omar) == {both.pk}
    assert offered(add_person("stranger")) == offered(add_person("vera", None, role="viewer")) == set()
    for other in (eve, pia, gone, ada, 10**6, "", "x", "9" * 30):
        assert hand_over(ada, other).because == "no_such_colleague"
    assert hand_over(omar, otto).because == "no_such_colleague"
    assert hand_over(add_person("viewer", tenants[0], role="viewer"), otto).because == "not_permitted"
    assert superuser.execute("SELECT count(*) FROM taken_cause").fetchone() == (0,)


def test_each_kind_of_cause_goes_to_those_with_its_permission(ada: Any, otto: Any, north: str, superuser: Any) -> None:
    pia = add_person("pia", north, role="approver")
    quarantine(north, "op-2")
    make_item(State.CLAIMED, north, "op-3")
    assert offered(ada, "stalled", "-", "") == set(), "its lease has not expired"
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET lease_expires_at = now() - interval '1 hour' WHERE state = 'claimed'")
    item = row(north, "op-2")
    assert offered(ada, "quarantined", item["outcome_code"], item["fault"]) == {pia.pk}
    assert offered(ada, "stalled", "-", "") == {otto.pk}


def test_two_tenants_hand_over_to_one_colleague_without_seeing_each_other(ada: Any, tenants: tuple[str, str]) -> None:
    eve, omar = add_person("eve", tenants[1]), add_person("omar", None)
    assert hand_over(eve, omar).because == "nothing_to_assign"
    make_item(State.UNKNOWN, tenants[1])
    hand_over(ada, omar, "About north")
    hand_over(eve, omar, "About south")
    notes = [[mark.note for mark in marks(reader)] for reader in (ada, eve, omar)]
    assert notes == [["About north"], ["About south"], ["About south", "About north"]]


def test_a_note_that_is_too_long_or_has_a_raw_id_is_refused(ada: Any, otto: Any) -> None:
    assert hand_over(ada, otto, "x" * 501).because == "note_too_long"
    for note in (CANARY, f"Look at “{CANARY}”.", f"a,{CANARY},b"):
        assert hand_over(ada, otto, note).because == "note_names_an_item"
    assert marks(ada) == []


def test_the_colleague_gets_a_mail_and_the_team_a_message_once(
    ada: Any, otto: Any, box: Mailbox, tenants: tuple[str, str]
) -> None:
    hand_over(ada, otto, "<b>Call</b> @everyone\r\nBcc: x@example.org")
    with webhook() as team, webhook() as others, override_settings(URL="https://work.example.org"):
        channels = [
            channel("team", team.url),
            channel("mail", f"{box.url}&cc=boss@example.org", states=("quarantined",)),
            channel("elsewhere", others.url, tenants=(b"x" * 32,)),
            channel("billing", others.url, job_types=("billing.*",)),
        ]
        assert [notify(channels), notify(channels)] == [3, 0]  # the third is about the unknown item
    (mail,) = [email.message_from_string(text, policy=email.policy.default) for text in box.got]
    assert (mail["To"], mail["Cc"], mail["Bcc"]) == ("otto@example.org", None, None)
    assert mail["Subject"] == "Fencewatch: unknown test.job assigned to otto"
    assert mail.get_content_type() == "text/plain"
    assert mail.get_content().splitlines() == [
        "ada assigned a cause to otto. Items: unknown test.job.",
        "Note: (b)Call(/b) (at)everyone Bcc: x@example.org",
        "https://work.example.org/causes/?state=unknown&type=test.job",
    ]
    assert "ada assigned a cause to otto" in team.texts[-1]
    assert others.got == []
    assert not any(secret in text for text in team.texts for secret in (CANARY, tenants[0]))
    (mark,) = marks(ada)
    assert (mark.is_mailed, mark.channels, mark.is_unsent) == (True, ["team"], False)


def test_a_crash_or_a_failure_only_delays_it_for_those_not_reached(
    ada: Any, otto: Any, box: Mailbox, superuser: Any
) -> None:
    hand_over(ada, otto)
    with webhook(status=500) as team:
        channels = channel("team", team.url), channel("mail", box.url, states=("stalled",))
        with pytest.raises(ZeroDivisionError):
            notify_assignees(channels, using="keeper", sending=lambda _: [1 // 0])  # type: ignore[list-item]
        assert tell(*channels) == 0, "that notifier may still be sending"
        make_due(superuser)
        assert tell(*channels) == 1
        assert [(mark.is_unsent, mark.failure) for mark in marks(ada)] == [(True, "json: answered 500")]
        team.status = 200
        make_due(superuser)
        assert tell(*channels) == 1
    assert (len(box.got), len(team.got)) == (1, 1)
    assert [(mark.is_unsent, mark.failure) for mark in marks(ada)] == [(False, None)]


def test_each_url_of_a_channel_is_retried_by_itself(ada: Any, otto: Any, superuser: Any) -> None:
    hand_over(ada, otto)
    with webhook() as chat, webhook(status=429) as pager:
        team = channel("team", "", urls=(chat.url, pager.url))
        tell(team)
        assert [(mark.channels, mark.failure) for mark in marks(ada)] == [(["team"], "json: answered 429")]
        pager.status = 200
        make_due(superuser)
        tell(team)
    assert (len(chat.got), len(pager.got)) == (1, 1)
    assert [(mark.notified, mark.is_unsent) for mark in marks(ada)] == [(("team",), False)]


@pytest.mark.parametrize("address", ["", "a@example.org, b@example.org", "a@example.org\nBcc: b@example.org"])
def test_without_a_usable_address_nobody_is_notified(
    address: str, ada: Any, otto: Any, box: Mailbox, superuser: Any
) -> None:
    superuser.execute("UPDATE auth_user SET email = %s", [address])
    hand_over(ada, otto)
    assert tell(channel("mail", box.url, states=("stalled",))) == 0
    assert [(mark.notified, mark.is_unsent) for mark in marks(ada)] == [((), False)]
