"""Each URL gets each line once, in a form that its service takes. The real apprise sends to servers on loopback."""

import json
import re
from collections.abc import Iterator
from typing import Any

import pytest
from django.test import override_settings

from fencewatch.workitems.features.alerting.notifications.channels import Channel, Message, send
from fencewatch.workitems.features.alerting.notifications.notifier import notify, waiting_work
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, guard_off, make_item
from tests.factories.notice_receivers import SECRET, Webhook, hosted_service, mail_server, webhook

PAGERDUTY = "pagerduty://key@token"
TEAMS = "workflows://teams.example/workflow/signature"


@pytest.fixture(autouse=True)
def service() -> Iterator[Webhook]:
    with hosted_service() as receiver, override_settings(URL="https://ops.example"):
        yield receiver


@pytest.fixture
def chat() -> Iterator[Webhook]:
    with webhook() as receiver:
        yield receiver


class Oncall:
    """A channel, and the work that it covers."""

    def __init__(self, superuser: Any, tenant: str) -> None:
        self.run, self.superuser, self.tenant = superuser.execute, superuser, tenant

    def add(self, *job_types: str, state: State = State.UNKNOWN) -> None:
        for name in job_types:
            make_item(state, self.tenant, name, job_type=add_job_type(name))

    def end(self, job_type: str) -> None:
        with guard_off(self.superuser):
            self.run("UPDATE work_item SET state = 'succeeded' WHERE job_type = %s", [job_type])

    def start_worker(self) -> None:
        self.run("INSERT INTO worker_presence (worker, job_types, slots, held, rate) VALUES ('w', '{}', 1, 0, 0)")

    def tell(self, *urls: str, after: int = 6, trouble: bool = False) -> int:
        """Run the notifier `after` so many minutes."""
        self.run("UPDATE notice SET sent_at = sent_at - make_interval(mins => %s)", [after])
        self.run("UPDATE notice_channel SET tried_at = tried_at - make_interval(mins => %s)", [after])
        return notify([Channel(name="oncall", urls=urls, states=("unknown", "failed_terminal"), trouble=trouble)])

    def tell_as_schema_24(self, *, got_through: bool = True, failure: str | None = None) -> int:
        """Run the statements of earlier releases, and count the lines that were due."""
        facts = json.dumps([line.facts for line in waiting_work(["unknown"])])
        due = self.run("SELECT * FROM open_notice('oncall', %s, clock_timestamp(), 24, 5, '{}')", [facts]).fetchall()
        if due:
            self.run("SELECT close_notice('oncall', %s, %s, %s, %s)", [due[0][0], got_through, failure, facts])
        return len(due)

    @property
    def failure(self) -> Any:
        return self.run("SELECT failure FROM notice_channel").fetchone()[0]


@pytest.fixture
def oncall(superuser: Any, tenants: tuple[str, str]) -> Oncall:
    return Oncall(superuser, tenants[0])


def named(receiver: Webhook) -> list[str]:
    return sorted(re.findall(r"unknown, ([\w.]+):", json.dumps(receiver.got)))


def events(pager: Webhook) -> list[tuple[str, int]]:
    """Each event's action, and the number of the first event with its key."""
    keys = [event.get("dedup_key") for event in pager.got]
    return [(event["event_action"], keys.index(event.get("dedup_key"))) for event in pager.got]


def test_a_failed_url_is_retried_alone_and_delays_no_news(oncall: Oncall, chat: Webhook, service: Webhook) -> None:
    service.status = 429
    for name in ("job.a", "job.b"):
        oncall.add(name)
        assert oncall.tell(chat.url, PAGERDUTY, after=0) == 1
    assert oncall.failure == "pagerduty: answered 429"
    service.status = 200
    assert [oncall.tell(chat.url, PAGERDUTY, after=minutes) for minutes in (0, 2, 60)] == [0, 1, 0]
    assert (named(chat), named(service), oncall.failure) == (["job.a", "job.b"], ["job.a", "job.b"], None)


def test_only_an_added_url_is_told_after_an_edit(oncall: Oncall, chat: Webhook, service: Webhook) -> None:
    oncall.add("job.a")
    with webhook(status=404) as mistyped:
        oncall.tell(chat.url, mistyped.url)
    oncall.tell(chat.url, after=0)
    assert oncall.failure is None
    rotated = chat.url.replace("-password@", "-rotated@")
    for urls in [(chat.url, PAGERDUTY), (PAGERDUTY, chat.url), (chat.url,), (PAGERDUTY, rotated)]:
        oncall.tell(*urls, after=0)
    oncall.end("job.a")
    oncall.tell(chat.url, f"{PAGERDUTY}?group=billing")
    assert (named(chat), events(service)) == (["job.a"], [("trigger", 0), ("resolve", 0)])
    ((stored,),) = oncall.run("SELECT urls FROM notice_channel")
    assert (len(stored), re.findall(f"{SECRET}|token|://", str(stored))) == (4, [])


@pytest.mark.parametrize(
    ("got_through", "failure", "messages"),
    [
        (True, None, (0, 0)),
        (True, "pagerduty: answered 429", (0, 1)),
        (False, "json: Timeout, pagerduty: Timeout", (1, 1)),
    ],
)
def test_an_upgrade_repeats_and_loses_nothing(
    oncall: Oncall, chat: Webhook, service: Webhook, got_through: bool, failure: str | None, messages: tuple[int, int]
) -> None:
    oncall.add("job.a")
    assert oncall.tell_as_schema_24(got_through=got_through, failure=failure) == 1
    for minutes in (0, 6, 6):
        oncall.tell(chat.url, PAGERDUTY, after=minutes)
    assert ((len(chat.got), len(service.got)), oncall.failure) == (messages, None)
    oncall.add("job.b")
    assert (oncall.tell(chat.url, PAGERDUTY), oncall.tell_as_schema_24()) == (1, 0)
    oncall.add("job.c")
    assert (oncall.tell_as_schema_24(), oncall.tell(chat.url, PAGERDUTY)) == (1, 0)


def test_a_backlog_is_leased_and_stored_only_under_the_current_fence(superuser: Any) -> None:
    superuser.execute("INSERT INTO notice_channel (channel) VALUES ('oncall'), ('other')")

    def lease(fence: int, at: str = "infinity") -> Any:
        return superuser.execute("SELECT open_backlog('oncall', %s, %s)", [fence, at]).fetchone()[0]

    assert [lease(0), lease(1)] == [1, None]
    for urls in ('"kept"', '"late"'):
        superuser.execute("SELECT close_backlog('oncall', 1, false, NULL, '[]', %s)", [urls])
    assert [lease(1), lease(2, "2000-01-01"), lease(2)] == [None, None, 3]
    stored = superuser.execute("SELECT fence, urls, sent_at FROM notice_channel ORDER BY channel").fetchall()
    assert stored == [(3, "kept", None), (0, None, None)]


@pytest.mark.parametrize("to", ["ann@example.org,left@example.org", "ann@example.org&cc=left@example.org"])
def test_a_dead_address_is_a_warning_and_repeats_no_mail(oncall: Oncall, to: str) -> None:
    oncall.add("job.a")
    with mail_server() as box:
        assert oncall.tell(box.url.replace("oncall@", "left@")) == 0
        assert [oncall.tell(box.url.replace("oncall@example.org", to)) for _ in range(3)] == [1, 0, 0]
    assert (len(box.got), oncall.failure) == (1, "mailto: not all recipients got it")


def test_so_is_a_deleted_room_among_many(oncall: Oncall, service: Webhook) -> None:
    oncall.add("job.a")
    service.answer, service.refuses = b"ok", "#gone"
    assert [oncall.tell("slack://T1/A1/C1/#a/#b/#gone/#x/#y/#z") for _ in range(2)] == [1, 0]
    assert (len(service.got), oncall.failure) == (5, "slack: not all recipients got it")


def test_a_problem_is_critical_and_its_end_resolves_it_alone(oncall: Oncall, chat: Webhook, service: Webhook) -> None:
    oncall.add("job.a")
    oncall.tell(chat.url, PAGERDUTY, trouble=True)
    assert [event["payload"]["severity"] for event in service.got] == ["critical", "warning"]
    oncall.start_worker()
    for status in (503, 200, 200):
        chat.status = service.status = status
        oncall.tell(chat.url, PAGERDUTY, trouble=True)
    assert events(service) == [("trigger", 0), ("trigger", 1), ("resolve", 0)]
    assert [message["type"] for message in chat.got] == ["failure", "success"]
    assert set(service.paths) == {"/events.pagerduty.com/v2/enqueue"}


@pytest.mark.parametrize(
    ("url", "resolves"),
    [
        (f"{PAGERDUTY}?action=map", '"event_action": "resolve"'),
        ("firehydrant://token", '"status": "CLOSED"'),
        ("goalerts://goalert.example/0f6c1d6e-3b7a-4c58-9d21-5e8f7a6b4c3d", '"action": "close"'),
        ("ilert://key", '"eventType": "RESOLVE"'),
        ("incidentio://source/token", '"status": "resolved"'),
        ("jira://key", "/close?identifierType=alias"),
        ("opsgenie://key?region=eu", "/close?identifierType=alias"),
        ("opsimates://key@opsimate.example", '"status": "resolved"'),
        ("pagertree://int_0123456789", '"event_type": "resolve"'),
        ("signl4://secret", '"X-S4-Status": "resolved"'),
        ("squadcast://key", '"status": "resolve"'),
        ("victorops://route@key", '"message_type": "RECOVERY"'),
    ],
)
def test_each_pager_resolves_the_incident_that_it_opened(
    oncall: Oncall, service: Webhook, url: str, resolves: str
) -> None:
    oncall.tell(url, trouble=True)
    oncall.start_worker()
    assert [oncall.tell(url, trouble=True) for _ in range(2)] == [1, 0]
    opened, closed = map(json.dumps, zip(service.paths, service.got, strict=True))
    (key,) = re.findall(r"fencewatch-\w{20}", opened)
    assert (resolves in opened, resolves in closed, key in closed) == (False, True, True)


def test_a_pager_that_cannot_resolve_is_not_paged_for_an_end(oncall: Oncall, service: Webhook) -> None:
    urls = ("betterstack://token", f"spike://{'a' * 32}", "xmatters://user:password@company/integration")
    oncall.tell(*urls, trouble=True)
    oncall.start_worker()
    oncall.tell(*urls, trouble=True)
    assert ["No worker reports" in str(got) for got in service.got] == [True] * 3


def test_a_urls_own_key_is_one_incident_until_everything_is_over(oncall: Oncall, service: Webhook) -> None:
    oncall.add("job.a", "job.b")
    for name in ("job.a", "job.b"):
        oncall.tell(f"{PAGERDUTY}?dedup=ours")
        assert events(service) == [("trigger", 0)]
        oncall.end(name)
    oncall.tell(f"{PAGERDUTY}?dedup=ours")
    assert events(service) == [("trigger", 0), ("resolve", 0)]


def test_a_suspended_database_retries_and_resolves_nothing(oncall: Oncall, service: Webhook) -> None:
    oncall.add("job.a", "job.b")
    service.refuses = "job.b"
    oncall.tell(PAGERDUTY)
    oncall.end("job.a")
    service.refuses = ""
    with guard_off(oncall.superuser):
        oncall.run("UPDATE epoch SET suspended_at = now(), suspended_because = 'by_hand'")
    assert (oncall.tell(PAGERDUTY), events(service)) == (0, [("trigger", 0)])


def test_a_pager_gets_many_incidents_over_several_rounds(oncall: Oncall, service: Webhook) -> None:
    oncall.add(*(names := [f"job.n{number:02}" for number in range(12)]))
    assert [oncall.tell(PAGERDUTY, after=0) for _ in range(3)] == [1, 1, 0]
    assert named(service) == names


@pytest.mark.parametrize("url", [TEAMS, f"discord://{'1' * 18}/{'t' * 64}"])
def test_a_long_summary_is_split_between_lines_and_only_a_failed_part_is_repeated(
    oncall: Oncall, service: Webhook, url: str
) -> None:
    oncall.add(*(names := [f"job.n{number:02}" for number in range(12)]))
    service.refuses = names[-1]
    oncall.tell(url)
    service.refuses = ""
    oncall.tell(url)
    assert named(service) == names == sorted(re.findall(r"many-unknown/\?type=([\w.]+)", json.dumps(service.got)))


@pytest.mark.parametrize(
    ("url", "messages"), [(TEAMS, 5), (f"{PAGERDUTY}?dedup=ours", 1), ("seven://key/15551234567", 1)]
)
def test_lines_that_find_no_room_are_counted(oncall: Oncall, service: Webhook, url: str, messages: int) -> None:
    oncall.add(*(f"job.n{number:02}" for number in range(25)))
    oncall.tell(url)
    (left_out,) = re.findall(r"and (\d+) more job types and states", str(service.got))
    assert (len(service.got), len(named(service)) + int(left_out)) == (messages, 25)


def test_a_text_that_is_too_long_keeps_its_link(service: Webhook) -> None:
    to = Channel(name="oncall", urls=(PAGERDUTY,), states=())
    send([Message(channel=to, title="Fencewatch", body=f"Note: {'x' * 2000}\nhttps://ops.example/causes/")])
    assert service.got[0]["payload"]["summary"].endswith("x...\nhttps://ops.example/causes/")
