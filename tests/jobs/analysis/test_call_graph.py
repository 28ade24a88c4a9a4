"""A job that may reach its provider past `work` is never repeated under another key, and never "has not acted"."""

import json
import logging
import os
import subprocess
from collections import OrderedDict, defaultdict
from dataclasses import dataclass
from decimal import Decimal
from functools import lru_cache
from uuid import uuid4

import httpx
import pytest
import stripe
from django.conf import settings
from django.contrib.auth.models import User
from django.db import transaction
from django.utils.functional import SimpleLazyObject, cached_property
from django.utils.module_loading import import_string

from fencewatch import Api, InputRefused, Terminal
from fencewatch.workitems.jobs.analysis.call_graph import ignores_key, reach_of
from fencewatch.workitems.worker.runner import work_until_idle
from tests.factories.api_jobs import DAY
from tests.factories.payment_provider import act_and_answer, act_and_hang_up, answer

log = logging.getLogger(__name__)
bank_api = Api("https://payments.example")
PAID = answer(200, {"id": "re_1", "status": "succeeded"})


@dataclass
class Billing:
    currency: str = "eur"

    def cents(self, amount):
        return int(Decimal(amount) * 100)

    @cached_property
    def gateway(self):
        return stripe.Refund

    def rate(self):
        return httpx.get("https://rates.example")


billing = Billing()


@lru_cache
def rate():
    return billing.rate()


def reads_and_posts(work, pk):
    user = User.objects.get(pk=pk)
    log.info("%s", json.dumps([user.email, os.environ["HOME"], settings.DEBUG, len(billing.currency)]))
    try:
        work.post("/refunds", json={"cents": billing.cents("1.5") if pk else 0})
    except stripe.CardError, Terminal:
        log.info("declined")


def by_inner_function(work):
    def create(key):
        return stripe.Refund.create(idempotency_key=key)

    return work.call_sdk(create)


def falls_back(work):
    try:
        work.post("/refunds")
    except Terminal:
        stripe.Refund.create()


def defines_its_call_first(work):
    def call():
        work.post("/refunds")

    stripe.Refund.create()
    call()


def imports_a_helper(work):
    from httpx import get

    work.post("/refunds", json=get("https://rates.example").json())


def imports_its_sdk(work):
    import stripe

    work.call_sdk(lambda key: stripe.Refund.create(idempotency_key=key))


lazy = SimpleLazyObject(lambda: stripe.StripeClient("key"))
by_country = defaultdict(lambda: stripe.Refund)
by_name = OrderedDict(refunds=stripe.Refund)


def imports_late(work):
    import requests

    return requests.post("https://payments.example", timeout=1)


@pytest.mark.parametrize(
    ("function", "clients", "is_before", "unknown"),
    [
        (lambda work, amount: work.post("/refunds", json={"amount": amount}), "", False, ""),
        (reads_and_posts, "", False, ""),
        (lambda work: work.call_sdk(lambda key: stripe.Refund.create(idempotency_key=key)), "", False, ""),
        (by_inner_function, "", False, ""),
        (lambda work: stripe.Refund.create(), "stripe", True, ""),
        (imports_late, "requests", True, ""),
        (falls_back, "stripe", True, ""),
        (defines_its_call_first, "stripe", True, ""),
        (imports_a_helper, "httpx", True, ""),
        (imports_its_sdk, "", False, ""),
        (lambda work: work.call_sdk(billing.rate), "", False, ""),
        (lambda work: lazy.refunds.create(), "stripe", True, "lazy"),
        (lambda work: by_country["de"].create(), "stripe", True, ""),
        (lambda work: by_name["refunds"].create(), "stripe", True, ""),
        (lambda work: billing.gateway.create(), "stripe", True, ""),
        (lambda work: import_string("stripe.Refund").create(), "", False, "import_string"),
        (lambda work: bank_api.client.post("/refunds"), "httpx", True, ""),
        (lambda work: work.api.client.post("/refunds"), "httpx", True, ""),
        (lambda work: work.post("/refunds", json={"rate": rate()}), "httpx", True, ""),
        (lambda work: (work.post("/refunds", json={"a": 1 if work else 2}), billing.rate()), "httpx", False, ""),
        (lambda work: subprocess.run(["pay"], check=True), "", False, "subprocess.run"),
        (lambda work: os.system("pay"), "", False, "os.system"),  # noqa: S605
        (lambda work: getattr(billing, work.key)(), "", False, "getattr"),
        (lambda work: User.objects.get().save(), "", False, "save()"),
        (transaction.atomic(lambda work: stripe.Refund.create()), "stripe", True, "<lambda>"),
    ],
)
def test_what_the_code_of_a_job_shows(function, clients, is_before, unknown):
    found = reach_of(function)
    assert (found.clients, found.unknown) == (set(clients.split()), set(unknown.split()))
    assert found.has_client_before_call == is_before


def test_the_methods_of_models_are_followed(monkeypatch):
    monkeypatch.setattr(User, "refund", lambda self: stripe.Refund.create(), raising=False)
    assert reach_of(lambda work: User.objects.get().refund()).clients == {"stripe"}


def own_key(url):
    return httpx.post(f"{url}/payments", headers={"Idempotency-Key": str(uuid4())}, trust_env=False)


def hidden(function):
    """The function, in a form that no walk through the code can follow."""
    return iter(lambda: function, None).__next__


@pytest.mark.parametrize("look_up", [None, "/payments/{key}"])
@pytest.mark.parametrize("way", ["plain", "async", "hidden", "stamped", "before the call"])
def test_after_a_lost_answer_it_is_unknown_and_never_repeated(shop, way, look_up):
    url, unseen = shop.bank.url, hidden(own_key)

    async def in_loop(work):
        own_key(url)

    def stamped(work):
        with work.effect():
            own_key(url)

    def before_the_call(work):
        own_key(url)
        work.post("/payments", json={})

    ways = {"plain": lambda work: own_key(url), "async": in_loop, "hidden": lambda work: unseen()(url)}
    shop.define({**ways, "stamped": stamped}.get(way, before_the_call), remembers_keys=DAY, look_up=look_up)
    shop.bank.answers = [act_and_answer, answer(500)] if way == "before the call" else [act_and_hang_up]
    work_until_idle([shop.job.definition], seconds=30, concurrency=2)
    assert shop.stands()[0] == "unknown"
    assert shop.row()["effect_system"] == "?"
    assert shop.reconcile() == (["cannot_tell"] if look_up else [])
    assert len(shop.bank.effects) == 1


@pytest.mark.parametrize("calls_first", [False, True])
def test_after_a_crash_it_is_unknown_and_never_repeated(shop, calls_first):
    url = shop.bank.url

    def dies(work):
        if calls_first:
            work.post("/payments", json={})
        own_key(url)
        raise SystemExit

    shop.define(dies, remembers_keys=DAY)
    with pytest.raises(SystemExit):
        shop.run()
    assert shop.run() == ("unknown", "no_reconciler")
    assert len(shop.bank.effects) == 1 + calls_first


def test_a_reply_that_it_returns_is_judged(shop):
    url = shop.bank.url
    shop.define(lambda work: own_key(url), remembers_keys=DAY)
    assert shop.run(answer(200, {"id": "re_1", "status": "pending"})) == ("queued", "pending")
    assert shop.run() == ("queued", "pending")
    assert shop.methods == ["POST"]


@pytest.mark.parametrize(
    ("is_hidden", "declares", "ends"), [(False, False, "queued"), (True, True, "queued"), (True, False, "unknown")]
)
def test_an_error_before_the_call_retries_if_the_job_acts_only_through_work(shop, is_hidden, declares, ends):
    amount = hidden(lambda: 1 / 0) if is_hidden else lambda: lambda: 1 / 0
    shop.define(lambda work: work.post("/payments", json=amount()()), options={"only_through_work": declares})
    assert shop.run()[0] == ends
    assert (shop.row()["effect_fence"] is None) == (ends == "queued")


def test_code_that_cannot_be_judged_does_not_hinder_a_job_that_reaches_its_call(shop):
    amount = hidden(5)
    shop.define(lambda work: work.post("/payments", json=amount()), remembers_keys=DAY)
    assert shop.run(answer(429)) == ("queued", "away:rate_limited")
    assert shop.row()["effect_fence"] is None
    shop.run(act_and_hang_up)
    assert shop.run(PAID) == ("succeeded", "done")


def test_what_follows_the_call_by_another_client_runs_once_after_a_lost_answer(shop):
    url = shop.bank.url
    shop.define(lambda work: (work.post("/payments", json={}), own_key(url)), look_up="/payments/{key}")
    assert shop.run(act_and_hang_up) == ("succeeded", "done")
    assert shop.methods == ["POST", "GET", "POST"]


def test_a_job_of_format_2_that_stamps_and_sends_our_key_itself_is_repeated_as_before(shop):
    url = shop.bank.url

    def by_hand(work):
        with work.effect():
            httpx.post(url, headers={"Idempotency-Key": work.identity_key}, trust_env=False).raise_for_status()

    shop.define(by_hand, remembers_keys=DAY)
    shop.run(act_and_hang_up)
    assert shop.run() == ("succeeded", "done")
    assert (len(shop.bank.effects), shop.bank.repeats) == (1, 1)


def test_it_may_still_refuse_its_input(shop):
    check = hidden(5)

    def refuses(work):
        check()
        raise InputRefused("no_amount")

    shop.define(refuses)
    assert shop.run() == ("quarantined", "handler_refused")


def test_a_function_for_the_sdk_that_drops_the_key_is_not_called(shop):
    url = shop.bank.url
    shop.define(lambda work: work.call_sdk(lambda key: own_key(url + work.key[:0])), remembers_keys=DAY)
    assert shop.run() == ("queued", None)
    assert shop.methods == []


def test_a_refusal_of_its_call_does_not_say_what_it_has_done_before(shop):
    url = shop.bank.url
    shop.define(lambda work: (own_key(url), work.post("/payments", json={})))
    assert shop.run(act_and_answer, answer(402)) == ("unknown", "ambiguous:refused_402")


def test_a_method_that_drops_the_key_is_noticed_too():
    class Service:
        def passes(self, key):
            return key

        def drops(self, key):
            return self

    assert (ignores_key(Service().passes), ignores_key(Service().drops)) == (False, True)
