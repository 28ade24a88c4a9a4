"""An application withdraws a job that has never begun, and learns when it cannot."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Any

import psycopg
import pytest
from asgiref.sync import async_to_sync
from django.db import OperationalError, connections, transaction

from fencewatch import Cancellation, Conflict, Terminal, job
from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadIdentifier, BadItem, TenantNeeded, UnknownTenant
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.protocol import Verb
from fencewatch.workitems.states import CANCELLED, QuarantineReason
from fencewatch.workitems.worker.runner import run_one
from tests.factories.api_jobs import DAY
from tests.factories.items import claim_one, guard_off, let_leases_run_out, write_all
from tests.factories.payment_provider import answer, hang_up
from tests.factories.releases import Release, items, put_away
from tests.fixtures.threads import in_thread, start_until_it_waits

NAME = "shop.pay"
TARGETS = {"A": {"same_database": True}, "D": {}, "E": {"harmless": True}}
ENDED = ("failed_terminal", CANCELLED)
CLAIM = (
    "UPDATE work_item SET state = 'claimed', fence = fence + 1, stamping_fence = fence + 1, attempts = attempts + 1,"
    " lease_owner = 'w', lease_expires_at = clock_timestamp() + interval '1 minute'"
)


def nothing(work, cents=5):
    pass


def raises(work):
    raise ValueError


def define(shop, function=nothing, **options):
    shop.job = job(owner="billing", name=NAME, **options)(function)
    sync(job_types())
    shop.enqueue("1")


def cancel(shop, key="1"):
    return shop.job.cancel(key=key, tenant=shop.tenant)


def refusal(shop):
    """The outcome of a cancel that must be false, and change nothing."""
    before, result = shop.row(), cancel(shop)
    assert (bool(result), result.state, shop.row()) == (False, before["state"], before)
    return result.outcome


def column(shop, query):
    return [value for (value,) in shop.superuser.execute(query)]


def elsewhere(call):
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(in_thread, call).result(timeout=60)


@contextmanager
def open_transaction(superuser: Any) -> Iterator[Any]:
    """Another session, whose transaction commits at the end of the block."""
    with psycopg.connect(superuser.info.dsn, password=superuser.info.password) as session:
        session.execute("SET search_path = fencewatch")
        yield session


@pytest.mark.parametrize("target", TARGETS)
def test_a_queued_item_ends_closed_under_a_new_fence_and_a_second_cancel_is_a_replay(shop, target):
    define(shop, **TARGETS[target])
    results = [cancel(shop), cancel(shop)]
    assert results == [Cancellation(outcome=outcome, state="failed_terminal") for outcome in ("applied", "replay")]
    assert all(results)
    assert (shop.stands(), shop.row()["closed"], shop.row()["fence"] > 0) == (ENDED, True, True)
    assert run_one(shop.job.definition) is None
    assert column(shop, "SELECT verb FROM work_event ORDER BY event_id") == ["enqueue", "cancel"]
    assert column(shop, "SELECT outcome FROM audit_entry WHERE verb = 'cancel'") == ["applied"]
    assert column(shop, "SELECT items FROM waiting_count") == []


def test_async_code_can_cancel(shop):
    define(shop)
    assert elsewhere(partial(async_to_sync(shop.job.acancel), key="1", tenant=shop.tenant)).outcome == "applied"


def test_it_rolls_back_with_the_callers_transaction_and_leaves_its_settings(shop):
    define(shop, publish_outcomes=True)
    settings = "SELECT current_setting('lock_timeout'), coalesce(current_setting('fencewatch.action', true), '')"
    with transaction.atomic(using="worker"), connections["worker"].cursor() as cursor:
        before = cursor.execute(settings).fetchone()
        assert cancel(shop)
        assert cursor.execute(settings).fetchone() == before
        transaction.set_rollback(True, using="worker")
    assert column(shop, "SELECT verb FROM work_event UNION ALL SELECT state FROM outbox") == ["enqueue"]
    assert shop.run() == ("succeeded", "done")


def test_a_job_type_that_publishes_outcomes_publishes_the_cancellation(shop):
    define(shop, publish_outcomes=True)
    assert [cancel(shop).outcome for _ in range(2)] == ["applied", "replay"]
    assert shop.superuser.execute("SELECT state, outcome_code FROM outbox").fetchall() == [ENDED]


def test_a_job_can_be_cancelled_in_the_transaction_of_its_enqueue_before_any_worker_knows_it(shop):
    shop.job = job(owner="billing", name=NAME)(nothing)
    with transaction.atomic(using="worker"):
        shop.enqueue(17)
        assert cancel(shop, 17)
    assert shop.stands("17") == ENDED


def test_it_finds_only_this_jobs_key_in_this_tenant_and_reserves_none(shop, tenants):
    define(shop)
    other = job(owner="billing", name="shop.other")(nothing)
    results = [cancel(shop, "2"), shop.job.cancel(key="1", tenant=tenants[1]), other.cancel(key="1", tenant=tenants[0])]
    assert results == [Cancellation(outcome="no_such_item", state=None)] * 3
    assert not any(results)
    assert shop.job.enqueue(key="2", tenant=shop.tenant).outcome == "enqueued"
    assert shop.job.enqueue(key="1", tenant=tenants[1]).outcome == "enqueued"
    assert cancel(shop)
    assert column(shop, "SELECT state FROM work_item ORDER BY item_id") == ["failed_terminal", "queued", "queued"]


@pytest.mark.parametrize(
    ("given", "error"),
    [
        ({"key": ""}, BadItem),
        ({"key": None}, BadItem),
        ({"key": "a\0b"}, BadIdentifier),
        ({"key": "1"}, TenantNeeded),
        ({"key": "1", "tenant": "nobody"}, UnknownTenant),
    ],
)
def test_bad_input_raises(shop, given, error):
    define(shop)
    with pytest.raises(error):
        shop.job.cancel(**given)


def test_a_producer_may_cancel_and_a_scoped_worker_only_in_its_tenants(shop, superuser):
    define(shop)
    call = "SELECT outcome FROM fencewatch.cancel_job(%s, %s, '1')", [shop.tenant, NAME]
    with superuser.transaction(force_rollback=True):
        superuser.execute("CREATE ROLE cancels_nothing IN ROLE fencewatch_worker")
        superuser.execute("SET LOCAL SESSION AUTHORIZATION cancels_nothing")
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="does not see"):
            superuser.execute(*call)
    with superuser.transaction():
        superuser.execute("SET LOCAL SESSION AUTHORIZATION fencewatch_producer")
        assert superuser.execute(*call).fetchone() == ("applied",)


@pytest.mark.parametrize("where", ["work table", "archive", "tombstone"])
def test_the_answers_and_the_key_outlive_the_item(shop, where, caplog):
    def refuses(work, cents=5):
        if work.key == "3":
            raise Terminal("cancelled")

    define(shop, refuses, same_database=True)
    assert cancel(shop)
    for key in "23":
        shop.enqueue(key)
        shop.run(key=key)
    put_away(shop.superuser, where)
    assert [(one.outcome, one.state) for one in (cancel(shop, key) for key in "123")] == [
        ("replay", "failed_terminal"),
        ("too_late", "succeeded"),
        ("too_late", "failed_terminal"),
    ]
    caplog.clear()
    again = shop.job.enqueue(key="1", tenant=shop.tenant)
    assert (again.outcome, again.state, again.outcome_code) == ("replay", *ENDED)
    assert [record.levelname for record in caplog.records] == ["WARNING"]
    with pytest.raises(Conflict):
        shop.job.enqueue(key="1", tenant=shop.tenant, cents=6)


@pytest.mark.parametrize("target", TARGETS)
def test_a_claimed_item_is_too_late_until_its_worker_gives_it_back_unstarted(shop, target):
    define(shop, **TARGETS[target])
    claim = claim_one(job_type=NAME)
    assert refusal(shop) == "too_late"
    write_all(Verb.RELEASE, [claim], waiting=True)
    assert cancel(shop).outcome == "applied"


@pytest.mark.parametrize("target", TARGETS)
def test_a_quarantined_item_is_cancelled_and_no_longer_waits_for_a_person(shop, target):
    define(shop, **TARGETS[target])
    protocol.quarantine(claim_one(job_type=NAME), reason=QuarantineReason.UNPARSEABLE)
    assert cancel(shop).outcome == "applied"
    assert column(shop, "SELECT sum(items) FROM waiting_count") == [0]


def test_an_item_that_waits_for_approval_is_cancelled(shop):
    define(shop, approve_first_run=True)
    assert shop.row()["start_when_approved"] is not None
    assert cancel(shop).outcome == "applied"
    assert shop.row()["start_when_approved"] is None


def test_a_same_database_job_that_rolled_back_is_cancelled(shop):
    define(shop, raises, same_database=True)
    assert shop.run()[0] == "queued"
    assert cancel(shop).outcome == "applied"


@pytest.mark.parametrize("how", ["raised", "was taken over", "lost a dependency", "has another target now"])
def test_harmless_work_that_may_have_started_is_in_doubt(shop, how):
    define(shop, raises, harmless=True)
    if how == "was taken over":
        claim_one(job_type=NAME)
        let_leases_run_out(shop.superuser)
        write_all(Verb.RELEASE, protocol.claim(job_type=NAME, worker="other", alone=True), waiting=True)
    elif how == "lost a dependency":
        write_all(Verb.RELEASE, [claim_one(job_type=NAME)], away="database")
    else:
        shop.run()
    if how == "has another target now":
        Release(shop.tenant, nothing, NAME).start_workers()
    assert (shop.stands()[0], refusal(shop)) == ("queued", "in_doubt")


@pytest.mark.parametrize(
    ("reply", "state"),
    [
        (answer(200, {"id": "re_1", "status": "pending"}), "queued"),
        (answer(503, headers={"Retry-After": "9"}), "queued"),
        (hang_up, "queued"),
    ],
    ids=["pending", "paused", "lost"],
)
def test_an_item_that_was_sent_is_too_late(shop, reply, state):
    shop.define(remembers_keys=DAY)
    assert (shop.run(reply)[0], refusal(shop)) == (state, "too_late")


def test_an_item_that_its_provider_turned_away_is_cancelled(shop):
    shop.define()
    assert shop.run(answer(429))[0] == "queued"
    assert cancel(shop).outcome == "applied"


def test_an_item_that_has_begun_is_too_late_even_if_it_is_cleared_to_run_again(shop):
    define(shop, raises)
    assert (shop.run()[0], refusal(shop)) == ("unknown", "too_late")
    with guard_off(shop.superuser):
        shop.superuser.execute("UPDATE work_item SET state = 'queued', max_attempts = 2, cleared_for_attempt = 2")
    assert refusal(shop) == "too_late"


@pytest.mark.parametrize(
    ("target", "columns", "outcome"),
    [
        *((target, "foreign_claimed = true", "in_doubt") for target in TARGETS),
        ("D", "state = 'unknown'", "in_doubt"),
        ("D", "enqueue_timeline = 0", "in_doubt"),
        ("D", "enqueue_timeline = 0, state = 'quarantined'", "in_doubt"),
        ("E", "enqueue_timeline = 0", "in_doubt"),
        ("A", "enqueue_timeline = 0", "applied"),
        ("D", "enqueue_timeline = 0, pending_since = clock_timestamp()", "too_late"),
    ],
)
def test_a_foreign_worker_or_a_failover_puts_an_item_in_doubt(shop, target, columns, outcome):
    define(shop, **TARGETS[target])
    with guard_off(shop.superuser):
        shop.superuser.execute(f"UPDATE work_item SET {columns}")
    assert cancel(shop).outcome == outcome


def test_a_late_outcome_puts_an_item_without_a_stamp_in_doubt(shop):
    shop.define()
    claim = claim_one(job_type=NAME)
    protocol.release(claim)
    late = "SELECT fencewatch.note_rejected(%s, %s, %s, %s, 'complete', 'done')"
    shop.superuser.execute(late, [shop.tenant, claim.operation_id, claim.fence, claim.worker])
    assert (shop.stands()[0], refusal(shop)) == ("queued", "in_doubt")


def test_a_suspended_database_cancels_nothing(shop):
    define(shop)
    shop.superuser.execute("SELECT fencewatch.suspend('by_hand')")
    assert refusal(shop) == "in_doubt"


def test_the_guard_refuses_to_cancel_an_item_that_has_begun(shop, superuser):
    define(shop)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET effect_fence = 0, effect_at = clock_timestamp()")
    with superuser.transaction(force_rollback=True):
        superuser.execute("""SET LOCAL ROLE fencewatch_owner; SET LOCAL fencewatch.action = '{"verb": "cancel"}'""")
        with pytest.raises(psycopg.Error, match="never begun"):
            superuser.execute("UPDATE fencewatch.work_item SET state = 'failed_terminal', fence = fence + 1")


@pytest.mark.parametrize("commits", [True, False])
def test_a_claim_skips_an_item_while_its_cancellation_is_open(shop, commits):
    define(shop)
    claim = partial(protocol.claim, job_type=NAME, worker="other")
    with transaction.atomic(using="worker"):
        assert cancel(shop)
        assert not elsewhere(claim)
        transaction.set_rollback(not commits, using="worker")
    assert len(claim()) == (not commits)


@pytest.mark.parametrize(("commits", "outcome"), [(True, "too_late"), (False, "applied")])
def test_a_cancel_awaits_an_open_claim_and_keeps_no_lock_if_it_lost(shop, superuser, commits, outcome):
    def view():
        with transaction.atomic(using="worker"):
            result = cancel(shop)
            return result.outcome, len(column(shop, "SELECT 1 FROM work_item FOR UPDATE SKIP LOCKED"))

    define(shop)
    with open_transaction(superuser) as worker:
        worker.execute(CLAIM)
        viewed = start_until_it_waits(view, superuser)
        worker.commit() if commits else worker.rollback()
    assert viewed.result(timeout=60) == (outcome, int(commits))


@pytest.mark.parametrize("since", ["before the claim", "after the claim"])
def test_it_does_not_wait_for_the_transaction_of_a_same_database_job(shop, superuser, since):
    define(shop, same_database=True)
    with open_transaction(superuser) as worker, open_transaction(superuser) as handler, ThreadPoolExecutor(1) as thread:
        worker.execute(CLAIM)
        locked = thread.submit(handler.execute, "SELECT FROM work_item FOR UPDATE")
        if since == "before the claim":  # the handler is first in line for the row
            start_until_it_waits(lambda: None, superuser)
            early = start_until_it_waits(partial(cancel, shop), superuser, count=2)
        worker.commit()
        locked.result(timeout=60)
        result = early.result(timeout=60) if since == "before the claim" else elsewhere(partial(cancel, shop))
        assert result == Cancellation(outcome="too_late", state="claimed")


@pytest.mark.parametrize(("commits", "outcome"), [(True, "replay"), (False, "applied")])
def test_a_second_cancel_awaits_the_first(shop, superuser, commits, outcome):
    define(shop)
    with transaction.atomic(using="worker"):
        assert cancel(shop)
        second = start_until_it_waits(partial(cancel, shop), superuser)
        transaction.set_rollback(not commits, using="worker")
    assert second.result(timeout=60).outcome == outcome


def test_an_item_that_stays_locked_is_busy(shop, superuser):
    define(shop)
    with open_transaction(superuser) as other:
        other.execute("SELECT FROM work_item FOR UPDATE")
        assert refusal(shop) == "busy"


def test_an_old_snapshot_cannot_cancel_what_was_claimed_since(shop):
    define(shop)
    with transaction.atomic(using="worker"), connections["worker"].cursor() as cursor:
        cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        shop.row()
        elsewhere(partial(claim_one, job_type=NAME))
        with pytest.raises(OperationalError) as raised, transaction.atomic(using="worker"):
            cancel(shop)
    assert raised.value.__cause__.sqlstate == "40001"


@pytest.mark.parametrize("workers_know", [False, True])
def test_each_name_of_a_renamed_job_cancels_the_others_items(tenants, superuser, workers_know):
    old = Release(tenants[0], nothing, "shop.a").start_workers()
    new = Release(tenants[0], nothing, "shop.b", former_names=["shop.a"])
    if workers_know:
        new.start_workers()
    old.enqueue("old")
    new.enqueue("new")
    assert new.job.cancel(key="old", tenant=new.tenant).outcome == "applied"
    assert old.job.cancel(key="new", tenant=old.tenant).outcome == "applied"


@pytest.mark.parametrize("one_ran", [False, True])
def test_two_items_of_one_key_are_cancelled_together_or_not_at_all(shop, one_ran):
    for name in ("shop.a", "shop.b"):  # renamed without saying so
        release = Release(shop.tenant, nothing, name).start_workers()
        release.enqueue()
    if one_ran:
        release.run()
    shop.job = Release(shop.tenant, nothing, "shop.b", former_names=["shop.a"]).job
    assert (len(items(shop.superuser)), cancel(shop, "7").outcome) == (2, "too_late" if one_ran else "applied")
    states = column(shop, "SELECT state FROM work_item ORDER BY item_id")
    assert states == (["queued", "succeeded"] if one_ran else ["failed_terminal"] * 2)


def test_the_same_job_under_a_new_key_is_no_suspected_duplicate_of_the_cancelled_one(shop):
    define(shop, hold_twins=DAY)
    assert cancel(shop)
    shop.enqueue("2")
    assert shop.row("2")["start_when_approved"] is None
    assert column(shop, "SELECT fencewatch.find_twins('-infinity')") == [0]


def test_a_payload_that_came_twice_is_still_held_after_its_first_item_is_cancelled(shop):
    define(shop, hold_twins=DAY)
    shop.enqueue("2")
    assert cancel(shop)
    shop.enqueue("3")
    assert shop.row("3")["start_when_approved"] is not None
