"""A project's webhook view settles a job in one line."""

import pytest
from asgiref.sync import async_to_sync
from django.db import DatabaseError, connections

from fencewatch import Settled, job
from fencewatch.workitems.errors import BadItem, TenantNeeded
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker.runner import run_one
from tests.factories.api_jobs import DAY
from tests.factories.items import guard_off
from tests.factories.payment_provider import act_and_hang_up, answer, hang_up

PENDING = answer(200, {"id": "re_1", "status": "pending"})
PAID = answer(200, {"id": "re_1", "status": "succeeded"})
ENDS = {"succeeded": ("succeeded", "settled_by_webhook"), "failed": ("failed_terminal", "refused_by_webhook")}


def settle(shop, result="succeeded", **names):
    settled = shop.job.settle(result, **{"tenant": shop.tenant, **names})
    return settled.because or settled.outcome


def entries(shop):
    asked = "SELECT outcome, outcome_reason, state_before, state_after FROM audit_entry WHERE verb = 'webhook'"
    return shop.superuser.execute(f"{asked} ORDER BY entry_id").fetchall()


def late(shop):
    asked = "SELECT worker, outcome_code FROM work_event WHERE verb IN ('late_outcome', 'rejected')"
    return shop.superuser.execute(asked).fetchall()


def during_the_call(do, then):
    def answering(*call):
        try:
            do()
        finally:
            connections.close_all()
        then(*call)

    return answering


@pytest.mark.parametrize("result", ENDS)
@pytest.mark.parametrize("by", ["reference", "key", "idempotency key", "idempotency key of the old form"])
def test_it_ends_a_pending_item_under_a_new_fence_with_an_audit_entry_and_can_be_repeated(shop, result, by):
    shop.define()
    if "old" in by:
        with guard_off(shop.superuser):
            shop.superuser.execute("UPDATE work_item SET idempotency_key = NULL")
    shop.run(PENDING)
    fence = shop.row()["fence"]
    names = {"reference": {"reference": "re_1"}, "key": {"key": "1"}}.get(by, {"key": shop.bank.requests[0][1]})
    assert [settle(shop, result, **names) for _ in range(2)] == ["applied", "replay"]
    assert (shop.stands(), shop.row()["fence"], shop.row()["closed"]) == (ENDS[result], fence + 1, False)
    assert entries(shop) == [("applied", None, "queued", ENDS[result][0])]
    assert run_one(shop.job.definition) is None


def test_it_ends_an_unknown_item_and_keeps_the_reference(shop):
    shop.define()
    shop.run(act_and_hang_up)
    settled = async_to_sync(shop.job.asettle)("succeeded", key="1", reference="re_9", tenant=shop.tenant, code="paid")
    assert settled == Settled(outcome="applied", because=None, state="succeeded")
    assert shop.stands() == ("succeeded", "paid")
    assert settle(shop, reference="re_9") == "replay"


def test_it_ends_an_unknown_item_of_a_plain_job(shop):
    shop.job = job(owner="billing", name="shop.pay")(lambda work: 1 / 0)
    sync(job_types())
    shop.enqueue("1")
    assert shop.run()[0] == "unknown"
    assert settle(shop, key="1") == "applied"


@pytest.mark.parametrize("then", [PENDING, PAID, hang_up, answer(429)])
def test_by_key_it_may_come_before_the_worker_has_its_reply(shop, then):
    shop.define()
    assert shop.run(during_the_call(lambda: settle(shop, key=shop.bank.requests[0][1]), then)) == ENDS["succeeded"]
    assert late(shop) == [], "the worker has said nothing else"


@pytest.mark.parametrize("result", ENDS)
@pytest.mark.parametrize("then", [PENDING, answer(200, {"id": "re_1", "status": "odd"})])
def test_by_reference_it_may_come_before_the_worker_knows_the_reference(shop, result, then):
    shop.define()
    said = []
    stands = shop.run(during_the_call(lambda: said.append(settle(shop, result, reference="re_1")), then))
    assert (said, stands) == (["kept"], ("succeeded", "done") if result == "succeeded" else ENDS[result])


def test_early_webhooks_that_contradict_each_other_settle_nothing(shop):
    shop.define()
    assert [settle(shop, result, reference="re_1") for result in ("succeeded", "failed", "succeeded")] == ["kept"] * 3
    assert shop.run(PENDING) == ("queued", "pending")


def test_an_early_webhook_is_removed_after_a_week(shop):
    shop.define()
    settle(shop, reference="re_1")
    shop.superuser.execute("UPDATE early_webhook SET at = at - interval '8 days'")
    settle(shop, reference="re_2")
    assert shop.run(PENDING) == ("queued", "pending")


def test_a_worker_that_knows_otherwise_leaves_its_report(shop):
    shop.define()
    assert shop.run(during_the_call(lambda: settle(shop, "failed", key="1"), PAID)) == ENDS["failed"]
    assert [code for _, code in late(shop)] == ["done"]


def test_a_contradiction_changes_nothing_and_is_on_record(shop):
    shop.define()
    shop.run(PAID)
    assert [settle(shop, "failed", reference="re_1") for _ in range(2)] == ["contradicts"] * 2
    assert shop.stands() == ("succeeded", "done")
    assert late(shop) == [("webhook", "refused_by_webhook")]
    assert entries(shop)[0] == ("refused", "contradicts", "succeeded", "succeeded")


@pytest.mark.parametrize("names", [{"reference": "re_1"}, {"key": "3", "reference": "re_2"}])
def test_an_ambiguous_call_is_refused(shop, names):
    shop.define()
    shop.run(PAID)
    for key, says in {"2": PENDING, "3": hang_up, "4": answer(201, {"id": "re_2"})}.items():
        shop.enqueue(key)
        shop.bank.answers.append(says)
        run_one(shop.job.definition)
    assert settle(shop, **names) == "ambiguous"
    assert [shop.stands(key)[0] for key in "23"] == ["queued", "unknown"]
    assert entries(shop) == [("refused", "ambiguous", None, None)]


def test_it_reaches_no_other_tenant_and_no_other_job(shop, tenants):
    other = job(owner="billing", name="shop.other")(lambda work: None)
    shop.define()
    shop.run(PENDING)
    for key in ("1", shop.bank.requests[0][1]):
        assert settle(shop, key=key, tenant=tenants[1]) == "no_such_item"
        assert other.settle("failed", key=key, tenant=shop.tenant).because == "no_such_item"
    assert settle(shop, reference="re_1", tenant=tenants[1]) == "kept"
    assert other.settle("failed", reference="re_1", tenant=shop.tenant).outcome == "kept"
    assert shop.run() == ("queued", "pending")
    with pytest.raises(TenantNeeded):
        shop.job.settle("failed", key="1")


def test_an_item_that_was_never_sent_is_not_settled(shop):
    shop.define()
    assert settle(shop, key="1") == "not_sent"
    assert shop.run(PAID) == ("succeeded", "done")


def test_a_reference_of_an_earlier_release_finds_its_unknown_item(shop):
    shop.define()
    shop.run(answer(200, {"id": "re_1", "status": "odd"}))
    shop.superuser.execute("UPDATE provider_reference SET operation_id = NULL")
    assert settle(shop, reference="re_1") == "applied"


@pytest.mark.parametrize(("of_api", "says"), [({}, "ambiguous"), ({"remembers_keys": DAY}, "applied")])
@pytest.mark.parametrize("is_lost", [False, True])
def test_after_a_redrive_or_a_failover_a_failure_may_be_that_of_the_first_call(shop, of_api, says, is_lost):
    shop.define(**of_api)
    shop.run(PENDING)
    if is_lost:
        with guard_off(shop.superuser):
            shop.superuser.execute("UPDATE work_item SET enqueue_timeline = 0")
    else:
        shop.superuser.execute(
            "INSERT INTO work_event (item_id, tenant_digest, verb, state_after, fence, attempts)"
            " SELECT item_id, tenant_digest, 'redrive', state, fence, attempts FROM work_item"
        )
    assert settle(shop, "failed", key="1") == says


def test_after_a_redrive_a_failure_may_be_that_of_an_earlier_call_without_a_key(shop):
    shop.define(remembers_keys=DAY)
    shop.run(PENDING)
    with guard_off(shop.superuser):
        shop.superuser.execute("UPDATE work_item SET effect_system = '?', enqueue_timeline = 0")
    assert settle(shop, "failed", key="1") == "ambiguous"


@pytest.mark.parametrize(
    ("result", "names", "says"),
    [
        ("queued", {"key": "1"}, '"succeeded" or "failed"'),
        ("failed", {"key": "", "reference": None}, "by its key or"),
        ("failed", {"reference": "re\x00"}, "printable"),
        ("failed", {"reference": "r" * 201}, "printable"),
        ("failed", {"key": "1", "code": "card of Ada"}, "an outcome code is"),
    ],
)
def test_wrong_arguments_are_refused(shop, result, names, says):
    shop.define()
    with pytest.raises(BadItem, match=says):
        settle(shop, result, **names)


def test_the_database_lets_no_webhook_queue_an_item(shop):
    shop.define()
    shop.run(hang_up)
    with pytest.raises(DatabaseError, match="succeeded or failed_terminal"), connections["worker"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.settle(%s, 'shop.pay', '1', NULL, 'queued', 'again')", [shop.tenant])


def test_a_key_with_the_reference_of_another_operation_is_refused(shop):
    shop.define()
    shop.run(PENDING)
    assert settle(shop, "failed", key="1", reference="re_other") == "ambiguous"
    assert settle(shop, "failed", key="1", reference="re_1") == "applied"
