"""A preset ends each call as what it asked for has ended, with one effect. See provider_stories.py."""

import random
import runpy
from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import timedelta
from importlib.util import find_spec
from typing import Any

import httpx
import pytest

from fencewatch import job
from fencewatch.providers import Adyen, PayPal, Stripe, classify
from fencewatch.workitems import protocol
from fencewatch.workitems.features.presets.paypal_operations import OPERATIONS
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker.runner import run_one
from tests.factories import provider_stories as stories
from tests.factories.api_jobs import Shop
from tests.factories.items import claim_one, guard_off, let_leases_run_out, moving_times
from tests.factories.jobs import make_due, make_retries_due
from tests.factories.payment_provider import Provider
from tests.factories.provider_stories import DONE, LOST, STORIES, Story, Teller, at_stripe, batch, ok, payouts
from tests.factories.replies_server import Reply, Server, serving
from tests.fixtures.processes import wait_until

JOBS = "tests.factories.preset_jobs"
PENDING = ("queued", "pending")


@dataclass
class Stage:
    server: Server
    jobs: dict[str, Any]
    tenant: str
    superuser: Any

    def enqueue(self, told: dict[str, Story]) -> Teller:
        self.teller = Teller(told)
        self.server.answer = self.teller.answer
        sync(job_types())
        for name, story in told.items():
            self.jobs[story.provider].enqueue(tenant=self.tenant, key=name, **self.teller.arguments(name))
        return self.teller

    def run(self, rounds: int = 6) -> dict[str, Any]:
        for _ in range(rounds):
            let_leases_run_out(self.superuser)
            make_due(self.superuser)
            for made in self.jobs.values():
                while run_one(made.definition):
                    pass
        return self.teller.results(self.superuser)

    def end_of(self, story: Story, rounds: int = 6) -> Any:
        self.enqueue({"it": story})
        return self.run(rounds)["it"][0]

    def pending_since(self, age: timedelta) -> Any:
        with moving_times(self.superuser):
            self.superuser.execute("UPDATE work_item SET pending_since = now() - %s", [age])
        return self.run(1)["it"][0]


@pytest.fixture
def stage(own_job_types, tenants, superuser, monkeypatch) -> Iterator[Stage]:
    with serving() as server:
        monkeypatch.setenv("PROVIDER_URL", server.url)
        yield Stage(server, runpy.run_path(find_spec(JOBS).origin)["JOBS"], tenants[0], superuser)


def test_each_story_has_its_true_end_and_one_effect(stage):
    teller = stage.enqueue(STORIES)
    assert stage.run() == teller.expected()


def test_a_worker_process_tells_each_story_the_same(stage, start_process):
    teller = stage.enqueue(STORIES)

    def have_ended() -> bool:
        make_retries_due(stage.superuser)
        results = teller.results(stage.superuser).values()
        return all(calls and state not in ("queued", "claimed") for (state, _), calls, *_ in results)

    worker, _ = start_process("manage.py", "worker", FENCEWATCH_JOB_MODULES=JOBS, PROVIDER_URL=stage.server.url)
    wait_until(have_ended, what="the stories have ended", process=worker)
    worker.terminate()
    assert worker.wait(120) == 0
    assert teller.results(stage.superuser) == teller.expected()


def test_a_call_without_a_key_is_not_sent_again_after_its_worker_died(stage):
    def die(*_):
        raise SystemExit

    stage.enqueue({"it": STORIES["a refund is recorded on an invoice"]})
    api = stage.jobs["paypal"].definition.api
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(api, "_judge", die)
        with pytest.raises(SystemExit):
            run_one(stage.jobs["paypal"].definition)
    assert stage.run()["it"][:3] == (("unknown", "cannot_tell"), 1, 1)
    assert stage.superuser.execute("SELECT takes_two('redrive', w) FROM work_item w").fetchone() == (True,)


def test_a_call_without_a_key_that_was_made_twice_is_shown_as_a_double_effect(stage):
    stage.enqueue({"it": STORIES["a refund is recorded on an invoice"]})
    first = claim_one(job_type="presets.paypal")
    protocol.write(protocol.Write(protocol.Verb.BEGIN, first, is_unseen=True))
    protocol.refer(first, reference="EXTR-first")
    with guard_off(stage.superuser):  # as after a person's verdict, and a redrive
        stage.superuser.execute("UPDATE work_item SET cleared_for_attempt = attempts + 1")
    assert stage.run(1)["it"][0] == DONE
    protocol.note_rejected(first, tried="complete", outcome_code="done")
    assert stage.superuser.execute("SELECT effects FROM double_effect").fetchall() == [(2,)]


def test_a_call_without_a_key_is_not_sent_after_a_claim_that_took_the_key_for_granted(stage):
    stage.enqueue({"it": STORIES["a refund is recorded on an invoice"]})
    protocol.begin(claim_one(job_type="presets.paypal"))
    assert stage.run()["it"][:2] == (("unknown", "ambiguous:takes_no_key"), 0)


@pytest.mark.parametrize(
    ("story", "days"),
    [
        (at_stripe(stories.PAY, *stories.INVOICE, "open", "open"), 21),
        (at_stripe("POST /v1/subscriptions", *stories.SUBSCRIPTION, "incomplete", "incomplete"), 2),
        (payouts(batch("SUCCESS", "UNCLAIMED"), end=DONE), 35),
        (Story("adyen", "POST /payments/P/refunds", [ok(pspReference="PSP", status="received")], DONE), 3),
    ],
)
def test_each_operation_stays_pending_for_its_own_time(stage, story, days):
    assert stage.end_of(story, rounds=1) == PENDING
    assert stage.pending_since(timedelta(days=days, hours=-1)) == PENDING
    assert stage.pending_since(timedelta(days=days, hours=1)) == ("unknown", "pending_too_long")


def test_a_reconcile_of_an_unknown_item_asks_for_the_account_of_its_call(stage):
    assert stage.end_of(STORIES["a seller's payout is paid"], rounds=1) == PENDING
    assert stage.pending_since(timedelta(days=30)) == ("unknown", "pending_too_long")
    assert Shop(Provider(), stage.superuser, stage.tenant, stage.jobs["stripe"]).reconcile() == ["happened"]


def own_job(stage, provider, api):
    calls = stage.jobs[provider].definition.handler.function
    stage.jobs = {provider: job(api=api, name="presets.own", owner="billing")(calls)}


def test_the_projects_own_time_replaces_that_of_the_operation(stage):
    own_job(stage, "paypal", PayPal("a", "b", base_url=stage.server.url, pending_for=timedelta(days=1)))
    assert stage.end_of(payouts(batch("PROCESSING"), end=DONE), rounds=1) == PENDING
    assert stage.pending_since(timedelta(days=2)) == ("unknown", "pending_too_long")


def test_the_projects_own_lookup_gets_all_pages_of_a_batch(stage):
    own_job(stage, "paypal", PayPal("a", "b", base_url=stage.server.url, look_up="/v1/payments/payouts/{reference}"))
    assert stage.end_of(STORIES["a payout on the last page fails"]) == ("unknown", "ambiguous:parts_differ")


@pytest.mark.parametrize("change", [{"total_items": 3}, {"total_pages": 3, "total_items": None}])
def test_a_batch_stays_pending_while_a_payout_is_not_listed(stage, change):
    first, second = ({**page, **change} for page in batch("SUCCESS", "SUCCESS", "SUCCESS"))
    assert stage.end_of(payouts([first, second, second], end=DONE)) == PENDING


def test_a_change_that_waits_for_a_payment_is_no_success_when_it_has_expired(stage):
    waits = ("active", {"pending_update": {"expires_at": 1}})
    assert stage.end_of(at_stripe("POST /v1/subscriptions/sub_#", *stories.SUBSCRIPTION, waits, "active")) == PENDING


@pytest.mark.parametrize(("behaviour", "end"), [("pending_if_incomplete", PENDING), ("allow_incomplete", DONE)])
def test_a_parameter_can_make_a_call_ask_for_more(stage, behaviour, end):
    story = Story(
        "stripe", "POST /v1/subscription_items/si_1", [ok(id="si_1")], end, form={"payment_behavior": behaviour}
    )
    assert stage.end_of(story) == end


def test_a_lookup_that_is_down_causes_no_repeat_of_a_call_whose_reply_was_read(stage):
    own_job(stage, "stripe", Stripe("sk", base_url=stage.server.url, look_up="/found/{key}"))
    teller = stage.enqueue({"it": STORIES["no status outside the table"]})
    down = [Reply(503, {})]
    stage.server.answer = lambda seen: down.pop() if seen.method == "GET" and down else teller.answer(seen)
    assert stage.run()["it"][:2] == (("unknown", "ambiguous:no_status"), 1)


@pytest.mark.parametrize("name", ["a seller's payout is paid", "two payouts are paid", "a second card pays"])
def test_a_pending_item_whose_call_is_not_on_record_ends_rightly_without_another(stage, name):
    teller = stage.enqueue({name: STORIES[name]})
    assert stage.run(1)[name][0] == PENDING
    stage.superuser.execute("UPDATE provider_reference SET call = NULL")
    assert stage.run() == teller.expected()


@pytest.mark.programs  # Stripe's SDK runs uname
@pytest.mark.parametrize(
    ("statuses", "end"),
    [
        ([("open", {"attempted": True}), "paid"], DONE),
        ([("open", {"attempted": True}), "void"], ("failed_terminal", "refused_void")),
        ([("open", {"attempted": False}), "paid"], DONE),
        (["void"], ("failed_terminal", "refused_void")),
    ],
)
def test_a_call_through_the_sdk_is_judged_by_its_request_and_looked_up_for_its_account(stage, statuses, end):
    import stripe

    client = stripe.StripeClient("sk", base_addresses={"api": stage.server.url}, max_network_retries=0)

    @job(api=Stripe("sk", base_url=stage.server.url), name="presets.sdk", owner="billing")
    def by_sdk(work, request, options):
        given = {"stripe_account": "acct_seller", "headers": {"Story": "it"}}
        work.call_sdk(lambda key: client.v1.invoices.pay("in_0", {}, {"idempotency_key": key, **given}))
        return DONE[1]

    stage.jobs = {"stripe": by_sdk}
    teller = stage.enqueue({"it": at_stripe(stories.PAY, *stories.INVOICE, *statuses, end=end, account=stories.SELLER)})
    assert stage.run() == teller.expected()


@pytest.mark.parametrize(("sends_key", "calls"), [(True, 2), (False, 1)])
def test_a_call_whose_sdk_has_dropped_the_key_is_not_repeated(stage, sends_key, calls):
    def as_an_sdk(key):
        headers = {"Story": "it", **({"PayPal-Request-Id": f"refund-{key}"} if sends_key else {})}
        return httpx.post(f"{stage.server.url}/v3/anything", headers=headers, trust_env=False)

    @job(api=PayPal("a", "b", base_url=stage.server.url), name="presets.sdk", owner="billing", only_through_work=True)
    def by_sdk(work, request, options):
        work.call_sdk(as_an_sdk)

    stage.jobs = {"paypal": by_sdk}
    stage.enqueue({"it": Story("paypal", "", [LOST, ok(id="1")], DONE)})
    assert stage.run()["it"][1:3] == (calls, 1)


def test_a_later_claim_knows_that_the_sdk_has_dropped_the_key(stage):
    api = PayPal("a", "b", base_url=stage.server.url, look_up="/found/{key}")

    @job(api=api, name="presets.sdk", owner="billing", only_through_work=True)
    def by_sdk(work, request, options):
        work.call_sdk(lambda key: httpx.post(f"{stage.server.url}/v3/{key}", headers={"Story": "it"}, trust_env=False))

    stage.jobs = {"paypal": by_sdk}
    teller, down = stage.enqueue({"it": Story("paypal", "", [LOST, ok(id="1")], DONE)}), [Reply(500, {})]
    stage.server.answer = lambda seen: down.pop() if seen.method == "GET" and down else teller.answer(seen)
    assert stage.run()["it"][:2] == (("unknown", "cannot_tell"), 1)


def test_a_call_outside_the_table_is_looked_up_if_the_project_declares_it_pending(stage):
    api = Stripe("sk", base_url=stage.server.url, classify=lambda reply: classify(reply, pending={"open"}))
    own_job(stage, "stripe", api)
    assert stage.end_of(at_stripe("POST /v1/invoices/in_#/gift", *stories.INVOICE, "open", "paid")) == DONE


def test_the_projects_own_lookup_may_have_statuses_of_its_own(stage):
    own_job(stage, "adyen", Adyen("key", base_url=stage.server.url, look_up="/mirror/{reference}"))
    replies, found = [ok(pspReference="P", status="received")], [{"id": "P", "status": "completed"}]
    assert stage.end_of(Story("adyen", "POST /payments/1/refunds", replies, DONE, "/mirror/P", found)) == DONE


def test_a_subclass_that_overrides_get_is_asked_and_keeps_the_account(stage):
    class Counting(Stripe):
        def get(self, url):
            asked.append(url)
            return super().get(url)

    asked = []
    own_job(stage, "stripe", Counting("sk", base_url=stage.server.url))
    assert (stage.end_of(STORIES["a seller's payout is paid"]), len(asked)) == (DONE, 2)


def test_a_refusal_that_may_be_an_earlier_calls_makes_the_item_unknown_at_once(stage):
    story = replace(STORIES["a call without a key is pending"], found=[{"id": "C#", "state": "denied"}])
    assert stage.end_of(story, rounds=1) == PENDING
    with guard_off(stage.superuser):  # as after a failover
        stage.superuser.execute("UPDATE work_item SET enqueue_timeline = 0")
    assert stage.run(1)["it"][0] == ("unknown", "ambiguous:refused_denied")


KEYLESS = [
    *(request for row in OPERATIONS.operations if not row.takes_key for request in row.each_request),
    *("POST /v9/gifts", "PUT /v2/payments/captures/{id}/refund"),
]
ANSWERS = [
    LOST,
    *(
        Reply(status, body)
        for status in (200, 201, 202, 400, 408, 409, 422, 500, 503)
        for body in ("", "<html>", {}, {"id": "X#"}, {"id": "X#", "status": "PENDING"}, {"id": "X#", "state": "new"})
    ),
]


@pytest.mark.parametrize("seed", range(3))
def test_no_endpoint_without_a_key_gets_a_second_request(stage, seed):
    choose = random.Random(seed).choice
    told = {
        f"{place}": Story(
            "paypal", request.replace("{id}", "X#"), [choose([LOST, choose(ANSWERS)])], DONE, takes_key=False
        )
        for place, request in enumerate(KEYLESS)
    }
    teller = stage.enqueue(told)
    stage.run(3)
    assert teller.calls == dict.fromkeys(told, 1)
