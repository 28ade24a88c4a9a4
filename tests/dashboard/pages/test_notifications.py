"""The overview reports a failing notification channel to all users, and is otherwise unchanged."""

from datetime import timedelta
from typing import Any

from django.urls import reverse

from fencewatch.workitems.features.alerting.notifications.channels import Channel, Message, Sent
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, make_item
from tests.factories.people import add_person, signed_in

POLL = {"HX-Request": "true"}


def tell(failure: str | None) -> None:
    def sending(messages: list[Message]) -> list[Sent]:
        return [Sent(took=int(failure is None), failures=(failure,) if failure else ()) for _ in messages]

    notify([Channel(name="billing-oncall", urls=("json://nobody",), states=("unknown",))], sending=sending)


def test_a_broken_channel_shows_to_everybody_and_goes_once_it_is_mended(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0])
    people = [signed_in(add_person("noor", tenants[1])), signed_in(add_person("vic", tenants[0], role="viewer"))]
    assert all("Notifications by" not in client.get(reverse("overview")).content.decode() for client in people)

    tell("slack: ConnectionError")
    for client in people:
        body = client.get(reverse("overview")).content.decode()
        assert "Notifications by <strong>billing-oncall</strong> fail since" in body
        assert "(slack: ConnectionError)" in body
        assert "Takeover rate" in body

    superuser.execute("UPDATE notice_channel SET tried_at = tried_at - interval '2 minutes'")
    tell(None)
    assert all("Notifications by" not in client.get(reverse("overview")).content.decode() for client in people)


def test_a_poll_hears_of_a_channel_that_broke_meanwhile(tenants: tuple[str, str]) -> None:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0])
    client = signed_in(add_person("noor", tenants[1]))
    tag = client.get(reverse("overview"), headers=POLL)["ETag"]
    tell("slack: ConnectionError")
    poll = client.get(reverse("overview"), headers=POLL | {"If-None-Match": tag})
    assert poll.status_code == 200
    assert "Notifications by" in poll.content.decode()


def test_what_nobody_tried_within_a_day_is_not_shown(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0])
    client = signed_in(add_person("noor", tenants[0]))
    tell("slack: ConnectionError")
    superuser.execute("UPDATE notice_channel SET tried_at = tried_at - %s", [timedelta(hours=25)])
    assert "Notifications by" not in client.get(reverse("overview")).content.decode()


def test_pages_read_of_a_channel_what_they_show_and_nothing_of_what_was_told(superuser: Any) -> None:
    readable = superuser.execute(
        "SELECT c.relname, a.attname FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid"
        " WHERE c.relname IN ('notice', 'notice_channel') AND c.relkind = 'r' AND a.attnum > 0"
        "   AND has_column_privilege('fencewatch_web', c.oid, a.attnum, 'SELECT')"
    ).fetchall()
    assert set(readable) == {
        ("notice_channel", column) for column in ("channel", "tried_at", "failing_since", "failure")
    }
