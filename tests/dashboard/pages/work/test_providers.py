"""The pages for pending items, rate limits, webhooks, and APIs without `remembers_keys`."""

import html
import re
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest
from django.db import connections
from django.test import Client

from fencewatch.dashboard.management.item_output import item_as_text, row_as_line
from fencewatch.dashboard.people.access import operator_context
from fencewatch.dashboard.services.shapes import row_as_json
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.features.alerting.notifications.channels import Channel, Message, Sent
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.queries.common.cause_labels import went_wrong
from fencewatch.workitems.queries.work.item import Item, read_item
from tests.factories.api_jobs import DAY, Shop, acts_and_answers, failure_is_final
from tests.factories.items import claim_one, guard_off, let_leases_run_out
from tests.factories.jobs import make_due
from tests.factories.payment_provider import act_and_hang_up, answer, provider
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.worker_reports import report

LOOK_UP = "/payments/{key}"
PENDING = {"id": "re_1", "status": "pending"}


@pytest.fixture
def shop(own_job_types: None, superuser: Any, tenants: tuple[str, str]) -> Iterator[Shop]:
    with provider() as bank:
        yield Shop(bank, superuser, tenants[0])


@pytest.fixture
def noor(tenants: tuple[str, str]) -> Any:
    person = add_person("noor", tenants[0])
    add_membership(user_id=person.pk, tenant_id=tenants[0], role="auditor")
    return person


@pytest.fixture
def client(noor: Any) -> Client:
    return signed_in(noor)


def words(client: Client, address: str) -> str:
    """The text of a page's content, without the filters above a list."""
    got = client.get(address)
    assert got.status_code == 200
    content = re.sub(r'<form class="filters".*?</form>', "", got.text.partition("<main")[2], flags=re.DOTALL)
    return re.sub(r" ([,.])", r"\1", " ".join(re.sub(r"<[^>]+>", " ", content).split()))


def address(shop: Shop) -> str:
    return f"/work/{digest_of(shop.tenant, 'shop.pay/1')}/"


def read(shop: Shop, person: Any, **more: Any) -> Item:
    with operator_context(person.pk) as seen:
        found = read_item(seen.scope, bytes(shop.row()["op_digest"]), **more)
    assert found is not None
    return found


def make_pending(shop: Shop, *, asks: int = 0, **of_api: Any) -> None:
    shop.define(**{"look_up": LOOK_UP, "remembers_keys": DAY, **of_api})
    assert shop.run(acts_and_answers(200, PENDING)) == ("queued", "pending")
    for _ in range(asks):
        assert shop.run(answer(200, PENDING)) == ("queued", "pending")


def test_a_pending_item_says_so_everywhere_and_is_no_trouble(shop: Shop, client: Client, noor: Any) -> None:
    make_pending(shop)
    shop.enqueue("2")
    shop.age("pending_since", timedelta(hours=5))
    report(types={"shop.pay": shop.job.definition.fingerprint})
    page = words(client, address(shop))
    assert re.search(r"Pending at the provider since .+ Fencewatch asks again in \d+ s\. A webhook can settle it", page)
    assert "This cancels nothing at the provider" in page
    listed = words(client, "/work/?pending=yes")
    assert "1 item " in listed
    assert "pending at the provider, next ask in" in listed
    for wrong in ("not acted", "for a worker", "and no worker", "claimed it yet", "could not start"):
        assert wrong not in (page + listed).lower()
    overview = words(client, "/")
    assert "Pending 1" in overview
    assert "All clear" in overview
    item = read(shop, noor)
    assert re.search(r"queued \(pending\) .* 5 h ", row_as_line(item))
    assert row_as_json(item)["next_ask_at"] == shop.row()["available_at"].isoformat()
    assert "attempt" not in item_as_text(item, ())


def test_pending_items_are_counted_for_those_who_see_their_tenant(shop: Shop, tenants: tuple[str, str]) -> None:
    make_pending(shop)
    for name, tenant, count in (("ada", None, 1), ("sam", tenants[1], 0)):
        client = signed_in(add_person(name, tenant))
        assert ("Pending 1" in words(client, "/")) == bool(count)
        assert f" {count} item" in words(client, "/work/?pending=yes")
    assert client.get("/work/?pending=yes&state=unknown").status_code == 400


def test_it_stays_pending_while_a_worker_asks_until_that_claim_stalls(shop: Shop, client: Client, noor: Any) -> None:
    make_pending(shop)
    make_due(shop.superuser)
    claim_one(job_type="shop.pay")
    assert "Fencewatch is asking now" in words(client, address(shop))
    assert "pending at the provider, asking now" in words(client, "/work/?pending=yes")
    assert "Pending 1" in words(client, "/")
    assert read(shop, noor).attempts == 0
    let_leases_run_out(shop.superuser)
    assert read(shop, noor).condition == "stalled"


@pytest.mark.parametrize(("remembers_keys", "minutes", "asks"), [(None, 0, False), (DAY, 0, True), (DAY, 31, False)])
def test_without_a_look_up_it_promises_an_ask_only_if_a_repeat_follows(
    shop: Shop, noor: Any, remembers_keys: Any, minutes: int, asks: bool
) -> None:
    make_pending(shop, look_up=None, remembers_keys=remembers_keys)
    shop.age("pending_since", timedelta(minutes=minutes))
    item = read(shop, noor)
    assert ("asks again" in item.reason, "waits for a webhook" in item.reason) == (asks, not asks)
    shop.run()
    assert len(shop.methods) == 1 + asks


def test_follow_ups_are_one_line_that_leads_to_each_of_them(shop: Shop, client: Client, noor: Any) -> None:
    make_pending(shop, asks=4)
    item = read(shop, noor)
    assert [(line.event.verb, line.follow_ups) for line in item.lines] == [
        *(("release", 4), ("release", 0), ("begin", 0), ("claim", 0), ("enqueue", 0))
    ]
    assert item.older_events is None
    assert words(client, address(shop)).count("4 follow-ups") == 1
    assert f"?before={item.lines[0].event.event_id + 1}#" in client.get(address(shop)).text
    each = read(shop, noor, before_event=item.lines[0].event.event_id + 1)
    assert [line.event for line in each.lines] == list(item.events)
    assert shop.run(answer(200, {"id": "re_1", "status": "succeeded"}))[0] == "succeeded"
    assert [(claim.follow_ups, claim.ended_by) for claim in read(shop, noor).claims] == [
        *((1, "complete"), (4, "release"), (0, "release"))
    ]


def test_a_history_that_is_cut_in_its_follow_ups_goes_on_behind_them(
    shop: Shop, noor: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_pending(shop, asks=4)
    for module in ("history", "item"):
        monkeypatch.setattr(f"fencewatch.workitems.queries.{module}.EVENTS_READ", 9)
    item = read(shop, noor)
    assert [line.follow_ups for line in item.lines] == [3]
    assert len(read(shop, noor, before_event=item.older_events).events) == 7


def test_an_item_that_was_pending_too_long_names_this_cause(shop: Shop, client: Client) -> None:
    make_pending(shop)
    shop.age("pending_since", 4 * DAY)
    assert shop.run(answer(200, PENDING)) == ("unknown", "pending_too_long")
    assert "Cause: too long pending at the provider" in words(client, address(shop))
    overview = words(client, "/")
    assert "too long pending at the provider" in overview
    assert "1 pending at" not in overview


@pytest.mark.parametrize(
    ("state", "code", "target", "said"),
    [
        ("failed_terminal", "refused_card_declined", "C", "the API refused it (card_declined)"),
        ("failed_terminal", "refused_by_us", "A", "refused_by_us"),
        ("failed_terminal", "refused_by_webhook", "C", "a webhook said that it failed"),
        ("unknown", "contested:too_late", "C", "the job gave up (too_late), but its call may have acted"),
        ("unknown", "ambiguous:refused_400", "C", "the API refused it (400), but an earlier call may have acted"),
        ("unknown", "ambiguous:reply_too_large", "C", "the reply of the API was too large to read"),
        ("unknown", "ambiguous:key_was_used", "C", "the API said that the key was used before"),
        ("unknown", "ambiguous:classifier_TimeoutError", "C", "the classifier of replies raised TimeoutError"),
    ],
)
def test_the_codes_of_replies_have_words(state: str, code: str, target: str, said: str) -> None:
    assert went_wrong(state, code, target=target) == said


def test_a_pause_is_shown_as_the_providers_and_the_withdrawn_stamp_as_no_act(shop: Shop, client: Client) -> None:
    shop.define(remembers_keys=DAY)
    assert shop.run(answer(429, headers={"Retry-After": "600"})) == ("queued", "away:rate_limited")
    shop.enqueue("2")
    (until,) = shop.superuser.execute("SELECT until FROM rate_limit").fetchone()
    overview = words(client, "/")
    assert re.search(
        rf"provider of shop.pay has asked for a pause since .+ until .*{until:%H:%M} UTC 1 due in", overview
    )
    assert "Paused at the provider’s request since" in words(client, "/job-types/?type=shop.pay")
    assert words(client, "/work/").count("the provider has asked for a pause until") == 2
    page = words(client, address(shop))
    assert f"until {until:%H:%M:%S} UTC" in page
    assert "Has not acted" in page
    assert page.count("taken back, nothing was done") == 1
    assert "on hold" not in (overview + page).lower()
    assert [shop.run(), shop.run()][-1][0] == "succeeded"
    assert words(client, address(shop)).count("taken back, nothing was done") == 1
    assert not re.search("for a pause|Paused at", words(client, "/") + words(client, "/job-types/?type=shop.pay"))


def test_a_stamp_that_stays_in_a_pause_is_not_called_withdrawn(shop: Shop, noor: Any) -> None:
    shop.define(remembers_keys=DAY)
    assert shop.run(answer(503, headers={"Retry-After": "600"})) == ("queued", "away:rate_limited")
    item = read(shop, noor)
    assert item.begun
    assert not item.claims[0].is_withdrawn


def test_an_item_that_waits_for_its_retry_may_have_acted(shop: Shop, client: Client, noor: Any) -> None:
    shop.define(remembers_keys=DAY, options={"backoff": 600})
    assert shop.run(act_and_hang_up) == ("queued", "retry")
    assert not read(shop, noor).claims[0].is_withdrawn
    page = words(client, address(shop))
    assert "it may have acted since" in page
    assert "It is retried in" in page


def test_a_webhook_and_its_contradiction_show_in_history_and_audit_log(shop: Shop, client: Client, noor: Any) -> None:
    make_pending(shop)
    for result, key in (("failed", "1"), ("succeeded", "1"), ("failed", "none")):
        shop.job.settle(result, key=key, tenant=shop.tenant)
    page = words(client, address(shop))
    assert page.index("A webhook says that it succeeded, but it had ended without success") < page.index("Next step")
    assert "Webhook received by the provider a webhook said that it failed Failed State Queued → Failed" in page
    assert "To try again" not in page
    assert "A webhook says that it succeeded" in item_as_text(read(shop, noor), ())
    log = words(client, "/audit/?verb=webhook")
    assert "the provider Webhook received Refused no item has this key shop.pay" in log
    assert re.search(
        r"the provider Webhook received Refused contradicts how the item has ended \S+ shop.pay Failed", log
    )
    assert re.search(r"the provider Webhook received Applied \S+ shop.pay Queued → Failed", log)
    (entry,) = shop.superuser.execute("SELECT min(entry_id) FROM audit_entry WHERE verb = 'webhook'").fetchone()
    assert "The provider, by a webhook" in words(client, f"/audit/{entry}/")


@pytest.mark.parametrize(
    ("results", "status", "says", "event"),
    [
        (["failed"], "succeeded", "A webhook says that it failed, but it had succeeded", "webhook"),
        (["succeeded"], "failed", "A webhook says that it succeeded, but it had ended", "webhook"),
        (["succeeded", "failed"], "pending", "One webhook says that it succeeded, and another", "webhook"),
        ([], "succeeded", "own answer says that it succeeded, but a webhook says that it failed", "reply"),
    ],
)
def test_a_webhook_that_overtakes_another_result_is_shown_and_notified_once(
    shop: Shop, client: Client, noor: Any, results: list[str], status: str, says: str, event: str
) -> None:
    def answering(*call: Any) -> None:
        for result in results:
            shop.job.settle(result, reference="re_1", tenant=shop.tenant)
        if not results:
            shop.job.settle("failed", key="1", tenant=shop.tenant)
        connections.close_all()
        answer(200, {"id": "re_1", "status": status})(*call)

    def sending(messages: list[Message]) -> list[Sent]:
        told.extend(messages)
        return [Sent(took=1, failures=()) for _ in messages]

    told: list[Message] = []
    shop.define()
    shop.run(answering)
    report()
    page = words(client, address(shop))
    assert says in page
    assert f"{event.capitalize()} contradicts" in page
    assert says in item_as_text(read(shop, noor), ())
    ours = Channel(name="ops", urls=("json://127.0.0.1/",), states=(), trouble=True, quiet_minutes=0)
    others = [replace(ours, name="mail", job_types=("mail.*",)), replace(ours, name="south", tenants=(bytes(32),))]
    assert [notify([ours, *others], sending=sending) for _ in range(2)] == [1, 0]
    assert told[0].title == "Fencewatch: contradicting results for 1 item of shop.pay"
    assert read(shop, noor).short in told[0].body


def test_a_failure_that_the_provider_may_retry_stays_unknown(shop: Shop, client: Client) -> None:
    shop.define(look_up=LOOK_UP)
    pending, failed = (answer(200, {"id": "re_1", "status": status}) for status in ("pending", "failed"))
    assert [shop.run(pending)[0], shop.run(failed)[0]] == ["queued", "unknown"]
    assert "“failed”, which the job’s Api does not list as refused" in words(client, address(shop))


def test_a_refusal_that_a_reconcile_finds_is_a_failure_and_not_closed(shop: Shop, client: Client) -> None:
    shop.define(look_up=LOOK_UP, classify=failure_is_final)
    odd = answer(200, {"id": "re_1", "status": "odd"})
    assert shop.run(odd, odd) == ("unknown", "ambiguous:unknown_status:odd")
    assert "the status “odd”, which nobody has declared" in words(client, address(shop))
    shop.reconcile(answer(200, {"id": "re_1", "status": "failed"}))
    page = words(client, address(shop))
    assert "The provider has refused it Failed" in page
    assert "Unknown → Failed" in words(client, "/audit/?verb=reconcile")


def test_the_item_and_its_cause_show_the_option_that_would_settle_an_undeclared_status(
    shop: Shop, client: Client
) -> None:
    shop.define(remembers_keys=DAY)
    assert shop.run(answer(200, {"id": "1", "status": "booked"}))[0] == "unknown"
    for page in (address(shop), "/causes/?state=unknown&type=shop.pay"):
        shown = html.unescape(words(client, page))
        assert "had the status “booked”" in shown
        assert 'classify=lambda reply: classify(reply, succeeded={"booked"})' in shown


def test_no_page_promises_dropped_repeats_that_nobody_has_declared(shop: Shop, client: Client) -> None:
    shop.define()
    assert shop.run(act_and_hang_up)[0] == "unknown"
    for page in (words(client, address(shop)), words(client, "/job-types/?type=shop.pay")):
        assert "not known to deduplicate" in page
        assert not re.search(r"drops repeats for|Key window|Key 1 h|idempotent API", page, re.IGNORECASE)


def test_no_page_promises_dropped_repeats_for_an_item_with_a_key_of_its_own(shop: Shop, client: Client) -> None:
    shop.define(remembers_keys=DAY)
    claim = claim_one(job_type="shop.pay")
    protocol.begin(claim)
    protocol.park(claim, outcome_code="timeout")
    assert "drops repeats for 24 h" in words(client, address(shop))
    with guard_off(shop.superuser):
        shop.superuser.execute("UPDATE work_item SET effect_system = '?'")
    page = words(client, address(shop))
    assert "It may have acted without a key that the provider knows" in page
    assert not re.search(r"drops repeats|Key window|another program", page)
