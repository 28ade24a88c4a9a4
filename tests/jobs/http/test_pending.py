"""Pending at the provider: the item is asked about with backoff, and calls for a person only after its deadline."""

from datetime import timedelta

import pytest

from fencewatch import job
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated, job_types
from tests.factories.api_jobs import DAY, failure_is_final, pays, pays_async
from tests.factories.payment_provider import answer, hang_up

PENDING, PAID, FAILED = (answer(200, {"id": "re/1", "status": status}) for status in ("pending", "succeeded", "failed"))
IS_PENDING = ("queued", "pending")
BY_REFERENCE = "/refunds/{reference}"


@pytest.mark.parametrize("function", [pays, pays_async])
@pytest.mark.parametrize(
    ("last", "ends"), [(PAID, ("succeeded", "done")), (FAILED, ("failed_terminal", "refused_failed"))]
)
def test_it_is_asked_about_at_no_cost_until_the_provider_has_decided(shop, function, last, ends):
    shop.define(
        function, look_up=BY_REFERENCE, remembers_keys=DAY, classify=failure_is_final, options={"max_attempts": 1}
    )
    for says in (PENDING, PENDING, answer(404), answer(500), hang_up, answer(200, {"status": "odd"})):
        assert shop.run(says) == IS_PENDING
    assert shop.attempts() == 0
    assert shop.run(last) == ends
    assert shop.bank.requests[1:] == [("GET", "re%2F1")] * 6


def test_what_follows_the_call_runs_once_it_has_succeeded(shop):
    after = []
    shop.define(lambda work: after.append(work.post("/refunds").json()["status"]), look_up=BY_REFERENCE)
    shop.run(PENDING)
    shop.run(PAID)
    assert after == ["succeeded"]


def test_the_pause_grows_with_its_age_up_to_an_hour_and_ends_at_the_deadline(shop):
    shop.define(look_up=BY_REFERENCE, pending_for=DAY)
    pauses = []
    for older in (0, 100, 10_000, 76_000):
        shop.age("pending_since", timedelta(seconds=older))
        shop.run(PENDING)
        pauses.append(shop.due_in())
    assert pauses == pytest.approx([5, 100, 3_600, 300], abs=60)
    assert pauses[0] == 5
    shop.age("pending_since", timedelta(seconds=300))
    assert shop.run(PENDING) == ("unknown", "pending_too_long")


def test_after_the_deadline_a_404_does_not_say_that_it_did_not_happen(shop):
    shop.define(look_up="/refunds/{key}", remembers_keys=DAY)
    shop.run(PAID)
    shop.enqueue("2")
    shop.run(PENDING)
    shop.age("pending_since", 3 * DAY)
    assert shop.run(answer(404), key="2") == ("unknown", "pending_too_long")
    assert shop.reconcile(answer(404), PAID) == ["cannot_tell"]


def test_a_lost_answer_is_found_to_be_pending(shop):
    shop.define(look_up="/refunds/{key}")
    assert shop.run(hang_up, PENDING) == IS_PENDING


def test_without_a_look_up_it_is_asked_by_a_repeat_which_can_only_end_it_with_a_clear_reply(shop):
    shop.define(remembers_keys=DAY)
    for says in (PENDING, hang_up, answer(400), answer(429), answer(401)):
        assert shop.run(says) == IS_PENDING
    assert shop.run(PAID) == ("succeeded", "done")
    assert len(set(shop.bank.requests)) == 1


@pytest.mark.parametrize(
    ("of_api", "column"),
    [({}, "updated_at"), ({"remembers_keys": DAY}, "pending_since"), ({"remembers_keys": DAY / 48}, "first_effect_at")],
)
def test_it_only_waits_without_a_promise_after_half_an_hour_and_after_the_window(shop, of_api, column):
    shop.define(**of_api)
    shop.run(PENDING)
    shop.age(column, timedelta(minutes=30))
    assert shop.run() == IS_PENDING
    assert shop.methods == ["POST"]


def test_it_becomes_unknown_if_its_job_type_moves_to_another_system(shop):
    shop.define()
    shop.run(PENDING)
    with isolated():
        shop.job = job(owner="billing", name="shop.pay")(lambda work: None)
        sync(job_types())
    assert shop.run() == ("unknown", "no_reconciler")
