"""A 429 and Retry-After pause the job type. They cost no attempt, add no doubt and clear none."""

from threading import Barrier

import psycopg
import pytest

from fencewatch import job
from fencewatch.workitems import protocol
from fencewatch.workitems.jobs.http.http_request import retry_after
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.jobs.runtime import own_statements
from fencewatch.workitems.jobs.stores import payload_store
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.worker.attempt import carry_out
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one, work_until_idle
from tests.factories.api_jobs import DAY, pays, pays_async
from tests.factories.jobs import make_due
from tests.factories.payment_provider import act_and_answer, act_and_hang_up, answer

LIMITED = ("queued", "away:rate_limited")
REFUSED = answer(400, {"error": "no such charge"})


def slow_down(seconds="30", status=429):
    return answer(status, headers={"Retry-After": seconds} if seconds else {})


def pause(shop):
    return shop.superuser.execute("SELECT round(extract(epoch FROM until - since)) FROM rate_limit").fetchone()[0]


@pytest.mark.parametrize("function", [pays, pays_async])
def test_it_costs_no_attempt_and_adds_no_doubt(shop, function):
    shop.define(function, options={"max_attempts": 1})
    for _ in range(3):
        assert shop.run(slow_down()) == LIMITED
    assert (shop.attempts(), shop.row()["effect_fence"], shop.row()["first_effect_at"]) == (0, None, None)
    assert shop.run(REFUSED) == ("failed_terminal", "refused_400")


def test_it_clears_no_doubt(shop):
    shop.define(remembers_keys=DAY)
    shop.run(act_and_hang_up)
    assert shop.run(slow_down()) == LIMITED
    assert shop.run(REFUSED) == ("unknown", "ambiguous:refused_400")


@pytest.mark.parametrize(("asked", "seconds"), [("30", 30), ("0", 1), ("9" * 400, 3_600), ("soon", 5), (None, 5)])
def test_the_pause_is_as_long_as_asked_within_limits(shop, asked, seconds):
    shop.define()
    shop.run(slow_down(asked))
    assert (pause(shop), shop.due_in()) == (seconds, seconds)


def test_a_date_is_read_by_the_providers_own_clock():
    assert retry_after({"Retry-After": "Sun, 06 Nov 1994 08:51:37 GMT", "Date": "Sun, 06 Nov 1994 08:49:37 GMT"}) == 120


def test_no_worker_claims_the_job_type_meanwhile_and_others_go_on(shop):
    other = job(harmless=True, owner="billing", name="shop.other")(lambda work: None)
    shop.define()
    shop.run(slow_down())
    shop.enqueue("2")
    other.enqueue(tenant=shop.tenant, key="1")
    sync(job_types())
    assert protocol.claim(job_type="shop.pay", worker="elsewhere") == []
    assert run_one(other.definition).ended == ClaimOutcome.COMPLETED


def test_what_a_worker_had_claimed_before_the_pause_is_not_sent(shop):
    shop.define()
    shop.enqueue("2")
    shop.bank.answers = [slow_down()]
    for claim in protocol.claim(job_type="shop.pay", worker="w", limit=2):
        carry_out(Work(claim, shop.job.definition, store=payload_store("worker")))
    assert (shop.stands("2"), shop.attempts("2"), shop.methods) == (LIMITED, 0, ["POST"])


def test_full_concurrency_returns_afterwards(shop):
    shop.define()
    for key in range(2, 13):
        shop.enqueue(str(key))
    together = Barrier(12)

    def with_all_others(then):
        return lambda *call: (together.wait(30), then(*call))

    shop.bank.answers = [with_all_others(slow_down())] * 12
    assert work_until_idle([shop.job.definition], seconds=60, concurrency=12) == {ClaimOutcome.RELEASED: 12}
    shop.superuser.execute("UPDATE rate_limit SET until = clock_timestamp()")
    make_due(shop.superuser)
    shop.bank.answers = [with_all_others(act_and_answer)] * 12
    assert work_until_idle([shop.job.definition], seconds=60, concurrency=12) == {ClaimOutcome.COMPLETED: 12}


def test_many_429s_at_once_go_back_over_the_workers_own_few_connections(shop, monkeypatch):
    shop.define()
    for key in range(2, 41):
        shop.enqueue(str(key))
    together, opened, connect = Barrier(40), [], psycopg.connect
    shop.bank.answers = [lambda *call: (together.wait(30), slow_down()(*call))] * 40
    monkeypatch.setattr(psycopg, "connect", lambda **options: opened.append(options["user"]) or connect(**options))

    assert work_until_idle([shop.job.definition], seconds=60, concurrency=50) == {ClaimOutcome.RELEASED: 40}
    assert 0 < len(opened) <= 2 + own_statements.CONNECTIONS  # two are the batch writer's


@pytest.mark.parametrize(
    ("of_api", "ends"), [({"remembers_keys": DAY}, LIMITED), ({}, ("unknown", "ambiguous:http_503"))]
)
def test_a_503_with_retry_after_pauses_but_may_have_acted(shop, of_api, ends):
    shop.define(**of_api)
    assert shop.run(slow_down(status=503)) == ends
    assert pause(shop) == 30
    assert shop.row()["effect_fence"] is not None


def test_a_429_of_the_look_up_pauses_too(shop):
    shop.define(look_up="/payments/{key}")
    assert shop.run(act_and_hang_up, slow_down()) == LIMITED
    assert pause(shop) == 30
    assert shop.run() == ("succeeded", "done")
    assert shop.methods == ["POST", "GET", "GET"]
